{{- $metadata := dict "root" . "component" "monitoring" "name" (include "trireme.fullname" .) }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "trireme.metadata" (set $metadata "labels" .Values.podMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "trireme.releaseLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.podMonitor.interval }}
      {{- if eq .Values.tls.mode "enforcing" }}
      scheme: https
      tlsConfig:
        # Prometheus connects to pod addresses, which the certificate cannot list.
        serverName: {{ include "trireme.host" (dict "root" . "component" "namesrv") }}
        ca:
          secret: {name: {{ quote .Values.tls.secretName }}, key: ca.crt}
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
{{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- if not $rules.groups }}
{{- fail "files/alerts.yaml has no rules; in a checkout, it must be a symbolic link to conf/alerts.yaml" }}
{{- end }}
{{- with $base := .Values.prometheusRule.runbookBaseUrl }}
{{- range $rules.groups }}
{{- range .rules }}
{{- with .annotations }}
{{- $_ := set . "runbook_url" (printf "%s/%s" (trimSuffix "/" $base) (trimPrefix "docs/" .runbook_url)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "trireme.metadata" (set $metadata "labels" .Values.prometheusRule.labels) | nindent 2 }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
