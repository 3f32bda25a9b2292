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
