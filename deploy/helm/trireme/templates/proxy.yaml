{{- if .Values.proxy.enabled }}
{{- $settings := .Values.proxy }}
{{- $component := dict "root" . "component" "proxy" "settings" $settings }}
{{- $_ := set $component "config" (include "trireme.proxyProperties" $component) }}
{{- $ports := include "trireme.proxyPorts" . | fromYaml }}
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
  {{- if and (ne $settings.service.type "ClusterIP") $settings.clientNetworks }}
  # Otherwise the proxies would see the addresses of the cluster's machines.
  externalTrafficPolicy: Local
  {{- end }}
  {{- with $settings.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "trireme.selector" $component | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - name: {{ $name }}
      port: {{ int $port }}
      targetPort: {{ $name }}
      appProtocol: tcp
      {{- if eq $settings.service.type "NodePort" }}
      nodePort: {{ int $port }}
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
            - {name: {{ $name }}, containerPort: {{ int $port }}}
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
