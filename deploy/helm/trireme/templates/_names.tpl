{{/* Names, labels and addresses. "Component" templates take a dict of root, component and, for a broker, group. */}}

{{/*
The prefix of all names. A StatefulSet's name has room for 52 characters, and a group's name takes up to 21 of them.
A release name may contain dots and start with a digit, but a Service's name may not.
*/}}
{{- define "trireme.fullname" -}}
{{- $name := .Release.Name | replace "." "-" -}}
{{- if not (contains "trireme" $name) }}{{ $name = printf "%s-trireme" $name }}{{ end -}}
{{- if regexMatch "^[0-9]" $name }}{{ $name = printf "t-%s" $name }}{{ end -}}
{{- if gt (len $name) 31 -}}
{{- $name = printf "%s-%s" (trunc 22 $name | trimAll "-") (sha256sum .Release.Name | trunc 8) -}}
{{- end -}}
{{- .Values.fullnameOverride | default $name -}}
{{- end -}}

{{/* The name of a component's workload, Service and ConfigMap. */}}
{{- define "trireme.name" -}}
{{ include "trireme.fullname" .root }}-{{ if .group }}{{ .group.name | lower | replace "_" "-" }}{{ else }}{{ .component }}{{ end }}
{{- end -}}

{{/* The DNS name of a component's Service. */}}
{{- define "trireme.host" -}}
{{ include "trireme.name" . }}.{{ .root.Release.Namespace }}.svc.{{ .root.Values.clusterDomain }}
{{- end -}}

{{/* The DNS domain of a component's pods. */}}
{{- define "trireme.podDomain" -}}
{{ include "trireme.name" . }}-headless.{{ .root.Release.Namespace }}.svc.{{ .root.Values.clusterDomain }}
{{- end -}}

{{/* The host at which outside clients reach the proxies, in the form that goes before a port. Takes the root. */}}
{{- define "trireme.outsideHost" -}}
{{- $host := .Values.proxy.advertiseHost -}}
{{ contains ":" $host | ternary (printf "[%s]" $host) $host }}
{{- end -}}

{{/* Every DNS name of a component's Services, for httpNames. */}}
{{- define "trireme.serviceNames" -}}
{{- $names := list -}}
{{- $namespace := .root.Release.Namespace -}}
{{- range $service := list (include "trireme.name" .) (printf "%s-headless" (include "trireme.name" .)) -}}
{{- $names = concat $names (list $service (printf "%s.%s" $service $namespace) (printf "%s.%s.svc" $service $namespace)) -}}
{{- $names = append $names (printf "%s.%s.svc.%s" $service $namespace $.root.Values.clusterDomain) -}}
{{- end -}}
{{- join ";" $names -}}
{{- end -}}

{{/* Every name server pod. Behind a Service, a node would register with only one of them. */}}
{{- define "trireme.nameServers" -}}
{{- $component := dict "root" . "component" "namesrv" -}}
{{- range $index := until (int .Values.nameServer.replicas) -}}
{{ if $index }};{{ end }}{{ include "trireme.name" $component }}-{{ $index }}.{{ include "trireme.podDomain" $component }}:9876
{{- end -}}
{{- end -}}

{{/* The node id of each of a group's pods, in the order of their indexes, as a YAML list. */}}
{{- define "trireme.nodeIds" -}}
{{- $replicas := .group.replicas | default .root.Values.broker.replicas | int -}}
{{- $ids := .group.nodeIds | default (slice (list "n0" "n1" "n2" "n3" "n4") 0 $replicas) -}}
{{- if ne (len $ids) $replicas -}}
  {{- fail (printf "%s has %d replicas, but %d nodeIds" .group.name $replicas (len $ids)) -}}
{{- end -}}
{{- toYaml $ids -}}
{{- end -}}

{{- define "trireme.secretName" -}}
{{ .Values.existingSecret | default (include "trireme.fullname" .) }}
{{- end -}}

{{- define "trireme.releaseLabels" -}}
app.kubernetes.io/name: trireme
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The labels that select a component's pods. They never change, so they also go on pods and claims. */}}
{{- define "trireme.selector" -}}
{{ include "trireme.releaseLabels" .root }}
app.kubernetes.io/component: {{ .component }}
{{- with .group }}
trireme/group: {{ .name | quote }}
{{- end }}
{{- end -}}

{{/* The metadata of a component's object. An optional `name` replaces the component's. */}}
{{- define "trireme.metadata" -}}
name: {{ .name | default (include "trireme.name" .) }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "trireme.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .root.Chart.AppVersion | replace "+" "_" | quote }}
  app.kubernetes.io/managed-by: {{ .root.Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_" }}
  {{- with .labels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The ports of the proxies' Service by name, as YAML. Takes the root. */}}
{{- define "trireme.proxyPorts" -}}
{{- $settings := .Values.proxy }}
{{- $ports := dict "namesrv" (int64 $settings.nameServerPort) }}
{{- range $index := until (len .Values.groups) }}
{{- $port := add $settings.firstGroupPort (mul 10 $index) }}
{{- $_ := set $ports (printf "group-%d" $index) $port }}
{{- $_ := set $ports (printf "group-%d-vip" $index) (sub $port 2) }}
{{- end }}
{{- if ne (values $ports | uniq | len) (len $ports) }}
{{- fail (printf "proxy.nameServerPort is %v, which one of the groups also uses; see proxy.firstGroupPort" $settings.nameServerPort) }}
{{- end }}
{{- if $settings.firstGrpcPort }}
{{- range $index := until (len .Values.groups) }}
{{- $_ := set $ports (printf "group-%d-grpc" $index) (add $settings.firstGrpcPort (mul 10 $index)) }}
{{- end }}
{{- if ne (values $ports | uniq | len) (len $ports) }}
{{- fail (printf "proxy.firstGrpcPort is %v, which gives a group a port that the proxy already uses" $settings.firstGrpcPort) }}
{{- end }}
{{- end }}
{{- toYaml $ports }}
{{- end -}}
