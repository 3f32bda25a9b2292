{{- $settings := .Values.backup | default dict }}
{{- if $settings.enabled }}
{{- if and $settings.url (not $settings.keySecret) (not $settings.unencrypted) }}
{{- fail "the backup would put the users' passwords into the bucket in clear text; set backup.keySecret with a new backup.directory, or backup.unencrypted" }}
{{- end }}
{{- range $group := .Values.groups }}
{{- $name := printf "%s-backup" (include "trireme.name" (dict "root" $ "group" $group)) }}
{{- $component := dict "root" $ "component" "backup" "group" $group "name" $name "settings" $settings "config" "" }}
{{- $destination := $settings.directory }}
{{- if $settings.url }}
{{- $destination = printf "%s/%s/%s" (trimSuffix "/" $settings.url) $group.name $settings.directory }}
{{- else }}
---
# Without the release's labels, so that deleting the nodes' claims by selector spares the backup.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "trireme.claimSpec" $settings.storage | nindent 2 }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: 1
  # Only one process can write to a backup.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "trireme.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "trireme.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "trireme.podSpec" $component | nindent 6 }}
      containers:
        - {{ include "trireme.container" $component | indent 10 | trim }}
            {{- include "trireme.adminEnv" $ | nindent 12 }}
          args: [backup, to, {{ quote $destination }}, --follow, --keep={{ $settings.keep }}, -g, {{ quote $group.name }}{{ if $settings.unencrypted }}, --unencrypted{{ end }}]
          volumeMounts:
            {{- include "trireme.volumeMounts" $component | trim | nindent 12 }}
            - {name: data, mountPath: /var/lib/trireme}
      volumes:
        {{- include "trireme.volumes" $component | trim | nindent 8 }}
        - name: data
          {{- if $settings.url }}
          emptyDir: {}
          {{- else }}
          persistentVolumeClaim: {claimName: {{ $name }}}
          {{- end }}
{{- end }}
{{- end }}
