{{/* The parts that all pods share. These templates take a component, with its section of the values as `settings`. */}}

{{/* Also takes the pod's property file as `config`, so that a change to it replaces the pods. */}}
{{- define "trireme.podMetadata" -}}
labels:
  {{- toYaml (merge (include "trireme.selector" . | fromYaml) (.settings.podLabels | default dict)) | nindent 2 }}
annotations:
  {{- toYaml (merge (dict "checksum/config" (sha256sum .config)) (.settings.podAnnotations | default dict)) | nindent 2 }}
{{- end -}}

{{- define "trireme.podSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .root.Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
securityContext:
  {{- toYaml .root.Values.podSecurityContext | nindent 2 }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.settings $key }}
{{ toYaml (dict $key .) }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Keeps a component's pods apart. A spread constraint without a selector applies to them. */}}
{{- define "trireme.spread" -}}
{{- $selector := dict "matchLabels" (include "trireme.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
affinity:
  podAntiAffinity:
    {{- /* An update adds a proxy before it removes one, which needs a spare machine if the rule is required. */}}
    {{- if and (eq .root.Values.antiAffinity "required") (ne .component "proxy") }}
    requiredDuringSchedulingIgnoredDuringExecution:
      {{- toYaml (list $term) | nindent 6 }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- toYaml (list (dict "weight" 100 "podAffinityTerm" $term)) | nindent 6 }}
    {{- end }}
{{- with .settings.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  {{- toYaml (list (hasKey . "labelSelector" | ternary . (merge (dict "labelSelector" $selector) .))) | nindent 2 }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* Ends with the `env` list, which the caller may continue. */}}
{{- define "trireme.container" -}}
{{- $values := .root.Values -}}
{{- $tag := $values.image.tag | default .root.Chart.AppVersion -}}
name: {{ .component }}
image: {{ printf "%s:%s" $values.image.repository (kindIs "string" $tag | ternary $tag (toJson $tag)) | quote }}
imagePullPolicy: {{ $values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- with .settings.resources }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
env:
  {{- range $name, $value := dict "TZ" $values.timeZone "TRIREME_LOG" $values.log.filter "TRIREME_LOG_FORMAT" $values.log.format }}
  {{- /* Kubernetes would expand $(NAME). */}}
  - {name: {{ $name }}, value: {{ $value | replace "$" "$$" | quote }}}
  {{- end }}
  {{- if .settings.s3Secret }}
  - {name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/trireme/s3/credentials}
  {{- end }}
  {{- if .settings.keySecret }}
  - {name: TRIREME_BACKUP_KEY_FILE, value: /etc/trireme/key/backup.key}
  {{- end }}
{{- end -}}

{{/* The environment of `trireme admin`, which reads conf/tools.yml under ROCKETMQ_HOME. Takes the root. */}}
{{- define "trireme.adminEnv" -}}
- {name: NAMESRV_ADDR, value: {{ include "trireme.nameServers" . | quote }}}
- {name: ROCKETMQ_HOME, value: /etc/trireme/secrets}
{{- end -}}

{{/* A probe's request. Takes a list of the root and the path. */}}
{{- define "trireme.probe" -}}
httpGet: {path: {{ last . | quote }}, port: http, scheme: {{ eq (first .).Values.tls.mode "enforcing" | ternary "HTTPS" "HTTP" }}}
timeoutSeconds: 5
{{- end -}}

{{/* The files of the Secret that a component reads, as a YAML list. */}}
{{- define "trireme.secretItems" -}}
{{- $values := .root.Values -}}
{{- $isEnforcing := eq $values.tls.mode "enforcing" -}}
{{- if has .component (list "broker" "namesrv") }}
- {key: register-secret, path: register-secret}
{{- end }}
{{- if eq .component "broker" }}
- {key: peer-secret, path: peer-secret}
- {key: admin.json, path: admin.json}
{{- end }}
{{- if has .component (list "broker" "backup" "test") }}
- {key: {{ and $isEnforcing (not $values.existingSecret) | ternary "tools-tls.yml" "tools.yml" }}, path: conf/tools.yml}
{{- end }}
{{- end -}}

{{/* The read-only volumes of a component, as a YAML list. Each is mounted at /etc/trireme/NAME. */}}
{{- define "trireme.volumes" -}}
{{- $tls := .root.Values.tls -}}
{{- if .config }}
- name: config
  configMap:
    name: {{ include "trireme.name" . }}
{{- end }}
{{- with include "trireme.secretItems" . }}
- name: secrets
  secret:
    secretName: {{ include "trireme.secretName" $.root | quote }}
    defaultMode: 288 # 0440
    items:
      {{- trim . | nindent 6 }}
{{- end }}
{{- range $name, $file := dict "s3" "credentials" "key" "backup.key" }}
{{- with get $.settings (print $name "Secret") }}
- name: {{ $name }}
  secret:
    secretName: {{ quote . }}
    defaultMode: 288 # 0440
    items:
      - {key: {{ $file }}, path: {{ $file }}}
{{- end }}
{{- end }}
{{- if and $tls.secretName (or .config (eq $tls.mode "enforcing")) }}
- name: tls
  secret:
    secretName: {{ $tls.secretName | quote }}
    defaultMode: 288 # 0440
    items:
      {{- if .config }}
      - {key: tls.crt, path: tls.crt}
      - {key: tls.key, path: tls.key}
      {{- end }}
      {{- if eq $tls.mode "enforcing" }}
      - {key: ca.crt, path: ca.crt}
      {{- end }}
{{- end }}
{{- end -}}

{{- define "trireme.volumeMounts" -}}
{{- range include "trireme.volumes" . | fromYamlArray }}
- {name: {{ .name }}, mountPath: /etc/trireme/{{ .name }}, readOnly: true}
{{- end }}
{{- end -}}

{{/* A component's ConfigMap and its disruption budget. An optional `files` replaces the single property file. */}}
{{- define "trireme.configAndBudget" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "trireme.metadata" . | nindent 2 }}
data:
  {{- toYaml (.files | default (dict (printf "%s.conf" .component) .config)) | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "trireme.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  {{- /* A node that is not ready may still vote, or hold entries that the next leader needs. */}}
  {{- if ne .component "broker" }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels:
      {{- include "trireme.selector" . | nindent 6 }}
{{- end -}}
