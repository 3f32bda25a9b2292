{{- range $group := .Values.groups }}
{{- $settings := deepCopy $.Values.broker }}
{{- /* Kubernetes would reject the default request next to a lower limit. */}}
{{- with $limit := dig "resources" "limits" "memory" "" $settings }}
{{- if lt (include "trireme.bytes" $limit | int64) (include "trireme.bytes" (dig "resources" "requests" "memory" 0 $settings) | int64) }}
{{- $_ := set $settings.resources.requests "memory" $limit }}
{{- end }}
{{- end }}
{{- $storage := mergeOverwrite (deepCopy $settings.storage) ($group.storage | default dict) }}
{{- $component := dict "root" $ "component" "broker" "group" $group "settings" $settings "storage" $storage }}
{{- $_ := set $component "config" (include "trireme.brokerProperties" $component) }}
{{- $_ := set $component "files" (include "trireme.brokerFiles" $component | fromYaml) }}
{{- $name := include "trireme.name" $component }}
{{- $segmentBytes := include "trireme.segmentBytes" $component }}
---
{{ include "trireme.configAndBudget" $component }}
---
# The groupAddress, and the endpoint of gRPC clients. Each node's drainAddress is another port of this Service. There are
# always five of those, because routes still lead to a removed node's port for a while.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  selector:
    {{- include "trireme.selector" $component | nindent 4 }}
  ports:
    - {name: client, port: 10911, targetPort: client, appProtocol: tcp}
    - {name: vip, port: 10909, targetPort: vip, appProtocol: tcp}
    - {name: grpc, port: 8081, targetPort: grpc, appProtocol: tcp}
    - {name: http, port: 10913, targetPort: http}
    {{- range $index := until 5 }}
    - {name: drain-{{ $index }}, port: {{ add 11901 (mul 10 $index) }}, targetPort: client, appProtocol: tcp}
    - {name: drain-{{ $index }}-vip, port: {{ add 11899 (mul 10 $index) }}, targetPort: vip, appProtocol: tcp}
    {{- end }}
---
# The pods' own names. The nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "trireme.metadata" (merge (dict "name" (printf "%s-headless" $name)) (pick $component "root" "component" "group")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "trireme.selector" $component | nindent 4 }}
  ports:
    - {name: client, port: 10911, targetPort: client, appProtocol: tcp}
    - {name: vip, port: 10909, targetPort: vip, appProtocol: tcp}
    - {name: grpc, port: 8081, targetPort: grpc, appProtocol: tcp}
    - {name: http, port: 10913, targetPort: http}
    - {name: peer, port: 10915, targetPort: peer, appProtocol: tcp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "trireme.metadata" $component | nindent 2 }}
spec:
  replicas: {{ len $component.files }}
  serviceName: {{ $name }}-headless
  # After an outage no node is ready until a majority runs.
  podManagementPolicy: Parallel
  {{- with $settings.updateStrategy }}
  updateStrategy:
    type: {{ .type | default "RollingUpdate" }}
    {{- /* A null removes the API server's default, which it rejects next to OnDelete. */}}
    rollingUpdate: {{ toJson .rollingUpdate }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "trireme.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "trireme.podMetadata" $component | nindent 6 }}
    spec:
      {{- include "trireme.podSpec" $component | nindent 6 }}
      {{- include "trireme.spread" $component | nindent 6 }}
      terminationGracePeriodSeconds: 90
      containers:
        - {{ include "trireme.container" $component | indent 10 | trim }}
            {{- include "trireme.adminEnv" $ | nindent 12 }}
            - {name: TRIREME_REGISTER_SECRET_FILE, value: /etc/trireme/secrets/register-secret}
            - name: POD_NAME
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: metadata.name}
            - name: POD_INDEX
              valueFrom:
                fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
          args:
            - broker
            - -c
            - /etc/trireme/config/broker-$(POD_INDEX).conf
            - --set=brokerIP1=$(POD_NAME).{{ include "trireme.podDomain" $component }}
            - --set=drainAddress={{ include "trireme.host" $component }}:119$(POD_INDEX)1
            - --set=mappedFileSizeCommitLog={{ $segmentBytes }}
          ports:
            - {name: client, containerPort: 10911}
            - {name: vip, containerPort: 10909}
            - {name: grpc, containerPort: 8081}
            - {name: http, containerPort: 10913}
            - {name: peer, containerPort: 10915}
          startupProbe:
            {{- include "trireme.probe" (list $ "/healthz") | nindent 12 }}
            periodSeconds: 2
            failureThreshold: {{ div $settings.startupSeconds 2 }}
          # Tolerates an election, but drops a draining node within the 5 s before it redirects its clients.
          readinessProbe:
            {{- include "trireme.probe" (list $ "/readyz?strict") | nindent 12 }}
            initialDelaySeconds: {{ add $.Values.dnsCacheSeconds 5 }}
            periodSeconds: 1
            failureThreshold: 3
          livenessProbe:
            {{- include "trireme.probe" (list $ "/healthz") | nindent 12 }}
            periodSeconds: 10
            failureThreshold: 6
          volumeMounts:
            {{- include "trireme.volumeMounts" $component | trim | nindent 12 }}
            - {name: data, mountPath: /var/lib/trireme}
      volumes:
        {{- include "trireme.volumes" $component | trim | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          trireme/segment-bytes: {{ quote $segmentBytes }}
      spec:
        {{- include "trireme.claimSpec" $storage | nindent 8 }}
{{- end }}
