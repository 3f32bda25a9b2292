{{- if not .Values.existingSecret }}
{{- $name := include "trireme.secretName" . }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "trireme.metadata" (dict "root" . "component" "secret" "name" $name) | nindent 2 }}
  annotations:
    # The volumes outlive the release, and hold the password.
    helm.sh/resource-policy: keep
# New secrets would split the group. Without a cluster, the chart cannot look up the old ones.
immutable: true
data:
  {{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $password := randAlphaNum 24 }}
  {{- $tools := printf "accessKey: admin\nsecretKey: %q\n" $password }}
  peer-secret: {{ randAlphaNum 32 | b64enc }}
  register-secret: {{ randAlphaNum 32 | b64enc }}
  admin-password: {{ b64enc $password }}
  admin.json: {{ dict "username" "admin" "password" $password | toJson | b64enc }}
  tools.yml: {{ b64enc $tools }}
  tools-tls.yml: {{ printf "%stls: true\ntrustCertPath: /etc/trireme/tls/ca.crt\n" $tools | b64enc }}
  {{- end }}
{{- end }}
