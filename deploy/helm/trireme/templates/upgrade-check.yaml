{{- /*
A StatefulSet replaces its last pod even while another is down, which takes the majority. This hook fails the upgrade first.

It checks what is running, not what the new values describe. A group without a ready pod has no service to lose, and the
upgrade may be its repair. `--reuse-values` from an earlier chart leaves upgradeCheck unset.
*/ -}}
{{- $settings := .Values.upgradeCheck | default dict }}
{{- $addresses := list }}
{{- $volumes := dict }}
{{- range $group := .Values.groups }}
  {{- $nodes := dict "root" $ "group" $group }}
  {{- $running := lookup "apps/v1" "StatefulSet" $.Release.Namespace (include "trireme.name" $nodes) }}
  {{- if dig "status" "readyReplicas" 0 $running }}
    {{- /* The first three pods are always members, and name the others. */}}
    {{- range $index := until 3 }}
      {{- $addresses = append $addresses (printf "%s-%d.%s:10913" $running.metadata.name $index (include "trireme.podDomain" $nodes)) }}
    {{- end }}
    {{- range $volume := $running.spec.template.spec.volumes }}
      {{- range dig "secret" "items" list $volume }}
        {{- if has .path (list "conf/tools.yml" "ca.crt") }}
          {{- $_ := set $volumes $volume.name (set (deepCopy $volume.secret) "items" (list .)) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $addresses (dig "enabled" true $settings) }}
{{- $name := printf "%s-upgrade-check" (include "trireme.fullname" .) }}
{{- $component := dict "root" . "component" "test" "name" $name "labels" .Values.test.podLabels "settings" .Values.nameServer }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
  annotations:
    {{- with .Values.test.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "trireme.podSpec" $component | nindent 2 }}
  restartPolicy: Never
  containers:
    - {{ include "trireme.container" $component | indent 6 | trim }}
        - {name: ROCKETMQ_HOME, value: /etc/trireme/secrets}
      args:
        - admin
        - health
        - --wait={{ dig "waitSeconds" 120 $settings | int }}
        - -a
        {{- toYaml $addresses | nindent 8 }}
  {{- with $volumes }}
      volumeMounts:
        {{- range $name, $_ := . }}
        - {name: {{ $name }}, mountPath: /etc/trireme/{{ $name }}, readOnly: true}
        {{- end }}
  volumes:
    {{- range $name, $secret := . }}
    - {name: {{ $name }}, secret: {{ toJson $secret }}}
    {{- end }}
  {{- end }}
{{- end }}
