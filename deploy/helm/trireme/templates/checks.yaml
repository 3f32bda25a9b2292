{{- /* Rules that values.schema.json cannot express. This file renders nothing. */ -}}
{{- $taken := list "namesrv" "proxy" "test" -}}
{{- range .Values.groups -}}
  {{- $name := .name | lower | replace "_" "-" -}}
  {{- if or (has $name $taken) (hasSuffix "-headless" $name) -}}
    {{- fail (printf "the objects of the group %s would have the same names as others of this release" .name) -}}
  {{- end -}}
  {{- $taken = append $taken $name -}}
{{- end -}}
{{- if and (eq .Values.tls.mode "enforcing") (not .Values.tls.secretName) -}}
  {{- fail "tls.mode=enforcing needs a certificate; set tls.secretName" -}}
{{- end -}}
{{- with .Values.proxy -}}
  {{- $isEnforced := and $.Values.auth.enabled (eq $.Values.auth.mode "enforce") -}}
  {{- if and .enabled (ne .service.type "ClusterIP") (not $isEnforced) (not .clientNetworks) -}}
    {{- fail (printf "a %s Service would let anyone send and consume; list your applications in proxy.clientNetworks, or set auth.enabled" .service.type) -}}
  {{- end -}}
{{- end -}}
{{- with lookup "v1" "Secret" .Release.Namespace (include "trireme.secretName" .) -}}
  {{- if not (and (hasKey .data "admin.json") (hasKey .data "tools.yml")) -}}
    {{- fail (printf "the Secret %s needs the keys admin.json and tools.yml; see docs/kubernetes.md" .metadata.name) -}}
  {{- end -}}
{{- end -}}
