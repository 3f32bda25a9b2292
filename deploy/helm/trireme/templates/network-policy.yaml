{{- $settings := .Values.networkPolicy | default dict }}
{{- $name := include "trireme.fullname" . }}
{{- $isChosen := kindIs "bool" $settings.enabled }}
{{- if and .Release.IsUpgrade (not $isChosen) (not (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name)) }}
{{- fail "this release has no NetworkPolicy, and one would cut off applications in other namespaces. Set networkPolicy.enabled=true, and list those namespaces and that of Prometheus in networkPolicy.from. With networkPolicy.enabled=false, every pod can send and consume" }}
{{- end }}
{{- if or $settings.enabled (not $isChosen) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "trireme.metadata" (dict "root" . "component" "policy" "name" $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "trireme.releaseLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- toYaml (prepend ($settings.from | default list) (dict "podSelector" dict)) | nindent 8 }}
{{- if and .Values.proxy.enabled (ne .Values.proxy.service.type "ClusterIP") }}
---
# checks.yaml requires users or a list of addresses for these ports.
{{- $proxy := dict "root" . "component" "proxy" }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "trireme.metadata" $proxy | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "trireme.selector" $proxy | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range $_, $port := include "trireme.proxyPorts" . | fromYaml }}
        - port: {{ int $port }}
        {{- end }}
{{- end }}
{{- end }}
