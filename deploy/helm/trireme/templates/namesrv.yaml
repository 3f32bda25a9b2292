{{- $settings := .Values.nameServer }}
{{- $component := dict "root" . "component" "namesrv" "settings" $settings }}
{{- $_ := set $component "config" (include "trireme.nameServerProperties" $component) }}
{{- $name := include "trireme.name" $component }}
{{- include "trireme.configAndBudget" $component }}
---
# The applications' namesrvAddr.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    {{- include "trireme.selector" $component | nindent 4 }}
  ports:
    - {name: client, port: 9876, targetPort: client, appProtocol: tcp}
    - {name: http, port: 9879, targetPort: http}
---
# The pods' own names, at which nodes register before a name server is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" (dict "root" . "component" "namesrv" "name" (printf "%s-headless" $name)) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "trireme.selector" $component | nindent 4 }}
  ports:
    - {name: client, port: 9876, targetPort: client, appProtocol: tcp}
    - {name: http, port: 9879, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: {{ $settings.replicas }}
  serviceName: {{ $name }}-headless
  podManagementPolicy: Parallel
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
          args: [namesrv, -c, /etc/trireme/config/namesrv.conf]
          ports:
            - {name: client, containerPort: 9876}
            - {name: http, containerPort: 9879}
          # A name server has no routes until the nodes have resolved its new address and tried to register again.
          readinessProbe:
            {{- include "trireme.probe" (list . "/healthz") | nindent 12 }}
            initialDelaySeconds: {{ add .Values.dnsCacheSeconds 5 }}
            periodSeconds: 2
          livenessProbe:
            {{- include "trireme.probe" (list . "/healthz") | nindent 12 }}
            periodSeconds: 10
            failureThreshold: 6
          volumeMounts:
            {{- include "trireme.volumeMounts" $component | trim | nindent 12 }}
            - {name: data, mountPath: /var/lib/trireme}
      volumes:
        {{- include "trireme.volumes" $component | trim | nindent 8 }}
  {{- $size := include "trireme.nameServerSize" . }}
  {{- if not $size }}
        - name: data
          emptyDir: {}
  {{- else }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        {{- include "trireme.claimSpec" (dict "size" $size "className" $settings.storage.className) | nindent 8 }}
  {{- end }}
