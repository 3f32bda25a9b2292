{{- if .Values.proxy.enabled }}
{{- $settings := .Values.proxy }}
{{- $component := dict "root" . "component" "proxy" "settings" $settings }}
{{- $_ := set $component "config" (include "trireme.proxyProperties" $component) }}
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
{{- include "trireme.configAndBudget" $component }}
---
# Routes name the proxy's own ports, so the Service must not translate them.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
  {{- with $settings.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $settings.service.type }}
  {{- with $settings.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "trireme.selector" $component | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - name: {{ $name }}
      port: {{ $port }}
      targetPort: {{ $name }}
      appProtocol: tcp
      {{- if eq $settings.service.type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
    {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: {{ $settings.replicas }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      {{- include "trireme.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "trireme.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "trireme.podSpec" $component | nindent 6 }}
      {{- include "trireme.spread" $component | nindent 6 }}
      containers:
        - {{ include "trireme.container" $component | indent 10 | trim }}
          args: [proxy, -c, /etc/trireme/config/proxy.conf]
          ports:
            {{- range $name, $port := $ports }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
            - {name: http, containerPort: 9878}
          # /readyz fails while any group has no leader. It gates only the start, so that one group's outage does not
          # take the proxies away from the others.
          startupProbe:
            {{- include "trireme.probe" (list . "/readyz") | nindent 12 }}
            periodSeconds: 2
            failureThreshold: {{ div .Values.broker.startupSeconds 2 }}
          readinessProbe:
            {{- include "trireme.probe" (list . "/healthz") | nindent 12 }}
            periodSeconds: 2
          livenessProbe:
            {{- include "trireme.probe" (list . "/healthz") | nindent 12 }}
            periodSeconds: 10
            failureThreshold: 6
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          # Lets the Service drop the pod first, so that its clients reconnect to another one.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          volumeMounts:
            {{- include "trireme.volumeMounts" $component | trim | nindent 12 }}
      volumes:
        {{- include "trireme.volumes" $component | trim | nindent 8 }}
{{- end }}
