{{/* Volume claims and the segment size. */}}

{{/* Converts a quantity such as 20Gi to bytes. */}}
{{- define "trireme.bytes" -}}
{{- $units := dict "k" 1000 "M" 1000000 "G" 1000000000 "T" 1000000000000 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) | int64 -}}
{{- end -}}

{{/*
A group's segment size in bytes. Takes a component with its `storage`.

The size is an annotation of the claim template. The claims inherit it, so it lasts as long as the data. If the chart is
rendered without a cluster and arrives at another size, the API server rejects the change to the template.
*/}}
{{- define "trireme.segmentBytes" -}}
{{- $name := include "trireme.name" . -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $volumeBytes := include "trireme.bytes" .storage.size | int64 -}}
{{- if lt $volumeBytes 1000000000 -}}
  {{- fail (printf "the volumes of %s have %s, but need at least 1Gi" .group.name .storage.size) -}}
{{- end -}}

{{- $claims := list -}}
{{- with lookup "apps/v1" "StatefulSet" $namespace $name -}}
  {{- $claims = .spec.volumeClaimTemplates -}}
  {{- $size := (first $claims).spec.resources.requests.storage -}}
  {{- if ne (include "trireme.bytes" $size | int64) $volumeBytes -}}
    {{- fail (printf "Kubernetes cannot change the volume size of the StatefulSet %s from %s to %s; see \"Grow the volumes\" in docs/kubernetes.md" $name $size $.storage.size) -}}
  {{- end -}}
{{- end -}}
{{- range $index := until 5 -}}
  {{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name $index) }}{{ $claims = append $claims . }}{{ end -}}
{{- end -}}
{{- $recorded := "" -}}
{{- range $claims }}{{ $recorded = $recorded | default (dig "metadata" "annotations" "trireme/segment-bytes" "" .) }}{{ end -}}

{{- if .storage.segmentSize -}}
  {{- $bytes := include "trireme.bytes" .storage.segmentSize -}}
  {{- if and $recorded (ne $recorded $bytes) -}}
    {{- fail (printf "%s has segments of %s bytes, which cannot change to %s" .group.name $recorded .storage.segmentSize) -}}
  {{- end -}}
  {{- if or (lt (int64 $bytes) 8388608) (gt (int64 $bytes) 2147483648) (gt (mul 4 $bytes) $volumeBytes) -}}
    {{- fail (printf "segmentSize is %s, but must be from 8Mi to 2Gi, and at most a quarter of %s" .storage.segmentSize .storage.size) -}}
  {{- end -}}
  {{- $bytes -}}
{{- else if $recorded -}}
  {{- $recorded -}}
{{- else -}}
  {{- $bytes := 1073741824 -}}
  {{- range until 5 }}{{ if gt (mul 16 $bytes) $volumeBytes }}{{ $bytes = div $bytes 2 }}{{ end }}{{ end -}}
  {{- $bytes -}}
{{- end -}}
{{- end -}}

{{/* The spec of a claim. Takes a `storage` section. */}}
{{- define "trireme.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .size }}
{{- end -}}

{{/* The size of a name server's volume, or nothing. A StatefulSet cannot get volumes later. Takes the root. */}}
{{- define "trireme.nameServerSize" -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "trireme.name" (dict "root" . "component" "namesrv")) -}}
{{- $isWithout := and $running (not (dig "spec" "volumeClaimTemplates" list $running)) -}}
{{- $size := .Values.nameServer.storage.size | default (not $isWithout | ternary "1Gi" "none") -}}
{{- if ne $size "none" }}{{ $size }}{{ end -}}
{{- end -}}
