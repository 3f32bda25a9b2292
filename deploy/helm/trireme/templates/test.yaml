{{- $component := dict "root" . "component" "test" "settings" .Values.nameServer }}
# `helm test` succeeds once every group has a leader, and it is safe to stop a node.
apiVersion: v1
kind: Pod
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
    {{- with .Values.test.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    {{- with .Values.test.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "trireme.podSpec" $component | nindent 2 }}
  restartPolicy: Never
  containers:
    - {{ include "trireme.container" $component | indent 6 | trim }}
        {{- include "trireme.adminEnv" . | nindent 8 }}
      # Name servers do not know a group that has never started, so the nodes are listed here.
      args:
        - admin
        - health
        - --wait=120
        - -a
        {{- range $group := .Values.groups }}
        {{- $nodes := dict "root" $ "component" "broker" "group" $group }}
        {{- range $index, $_ := include "trireme.nodeIds" $nodes | fromYamlArray }}
        - {{ include "trireme.name" $nodes }}-{{ $index }}.{{ include "trireme.podDomain" $nodes }}:10913
        {{- end }}
        {{- end }}
  {{- with include "trireme.volumes" $component }}
      volumeMounts:
        {{- include "trireme.volumeMounts" $component | trim | nindent 8 }}
  volumes:
    {{- trim . | nindent 4 }}
  {{- end }}
