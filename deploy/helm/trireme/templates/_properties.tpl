{{/* Property files. */}}

{{/*
Renders the chart's own properties (`own`) and the user's (`extra`) as a property file. The user's may not include the
chart's, nor any that matches the regular expression `reserved`, but may replace the lists. `clients` narrows the first.
*/}}
{{- define "trireme.propertyFile" -}}
{{- $properties := merge (deepCopy .own) (include "trireme.networks" .clients | fromYaml) -}}
{{- range $key, $value := .extra -}}
  {{- if kindIs "invalid" $value -}}
    {{/* A null removes a property. */}}
  {{- else if and (eq $key "httpNames") (hasKey $.own $key) -}}
    {{- $_ := set $properties $key (printf "%s;%v" $.own.httpNames $value) -}}
  {{- else if and (eq $key "consoleMode") (eq (toString $value) "false") -}}
    {{- /* YAML reads an unquoted off as false. */ -}}
    {{- $_ := set $properties $key "off" -}}
  {{- else if regexMatch "(Secret|AuthenticationUser|Password)$" $key -}}
    {{- fail (printf "the property %s is a secret, but properties are stored in a ConfigMap; see existingSecret" $key) -}}
  {{- else if and (eq $key "tls.server.need.client.auth") (eq (toString $value) "require") -}}
    {{- fail "tls.server.need.client.auth=require would reject the kubelet's probes, which have no certificate" -}}
  {{- else if and (eq $key "grpcServerPort") (not (has (toString $value) (list "0" "8081"))) -}}
    {{- fail "grpcServerPort must be 8081, the port of the Services, or 0 to turn gRPC off" -}}
  {{- else if or (hasKey $.own $key) (regexMatch (printf "^(bindAddress|listenPort|httpPort|httpAddress|tls.server.mode|%s)$" $.reserved) $key) -}}
    {{- fail (printf "the chart sets the property %s itself; remove it from `properties`" $key) -}}
  {{- else -}}
    {{- $_ := set $properties $key $value -}}
  {{- end -}}
{{- end -}}
{{- range $key, $value := $properties -}}
{{/* Helm reads all numbers as floats, and only toJson prints large ones without an exponent. */}}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) -}}
{{ $key }} = {{ $text | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{ end -}}
{{- end -}}

{{/*
The lists of a server, as YAML. The NetworkPolicy decides who is a client, because the addresses of pods say nothing. Only
`kubectl exec` and `port-forward` come from 127.0.0.1, whereas a service mesh uses the pod's other addresses.
*/}}
{{- define "trireme.networks" -}}
clientNetworks: {{ . | default (list "0.0.0.0/0" "::/0") | join ";" | quote }}
adminNetworks: "127.0.0.1;::1"
{{- end -}}

{{/* The TLS properties of a server, as YAML. With `isClient`, also those for its connections to other servers. */}}
{{- define "trireme.tlsProperties" -}}
{{- $tls := .root.Values.tls -}}
tls.server.mode: {{ $tls.mode }}
{{- if $tls.secretName }}
tls.server.certPath: /etc/trireme/tls/tls.crt
tls.server.keyPath: /etc/trireme/tls/tls.key
{{- end }}
{{- /* Already before "enforcing", so that old pods still reach new ones during the update that sets it. */}}
{{- if and .isClient $tls.secretName }}
tls.enable: true
{{- end }}
{{- if and .isClient (eq $tls.mode "enforcing") }}
tls.client.authServer: true
tls.client.trustCertPath: /etc/trireme/tls/ca.crt
{{- end }}
{{- end -}}

{{/*
Each pod's property file by name, as YAML. Takes a component with its `config`. The properties that are added here are
not part of the checksum, so that a change of members restarts no pod.
*/}}
{{- define "trireme.brokerFiles" -}}
{{- $ids := include "trireme.nodeIds" . | fromYamlArray -}}
{{- $peers := list -}}
{{- range $index, $id := $ids -}}
{{/* RocketMQ's customary 40911 is in the ephemeral port range. */}}
{{- $peers = append $peers (printf "%s-%s-%d.%s:10915" $id (include "trireme.name" $) $index (include "trireme.podDomain" $)) -}}
{{- end -}}
{{- $files := dict -}}
{{- range $index, $id := $ids -}}
{{/* The first three pods found the group. The others are among its first members, or else wait to be added. */}}
{{- $own := printf "dLegerPeers = %s\ndLegerSelfId = %s\n%s" (join ";" $peers) $id (ge $index 3 | ternary "joinGroup = true\n" "") -}}
{{- $_ := set $files (printf "broker-%d.conf" $index) (print $.config $own) -}}
{{- end -}}
{{- toYaml $files -}}
{{- end -}}

{{/* The properties that a group's nodes share. The rest are above, or are arguments in broker.yaml. */}}
{{- define "trireme.brokerProperties" -}}
{{- $values := .root.Values -}}
{{- $own := dict
  "brokerClusterName" $values.clusterName
  "brokerName" .group.name
  "namesrvAddr" (include "trireme.nameServers" .root)
  "enableDLegerCommitLog" true
  "groupAddress" (printf "%s:10911" (include "trireme.host" .))
  "httpNames" (include "trireme.serviceNames" .)
  "drainOnStop" true
  "storePathRootDir" "/var/lib/trireme/store"
  "peerSecretFile" "/etc/trireme/secrets/peer-secret"
  "registerSecretFile" "/etc/trireme/secrets/register-secret"
  "initAuthenticationUserFile" "/etc/trireme/secrets/admin.json"
-}}
{{- $own = merge $own (include "trireme.tlsProperties" (dict "root" .root "isClient" true) | fromYaml) -}}
{{- if $values.auth.enabled -}}
{{- $_ := set $own "accessMode" $values.auth.mode -}}
{{- end -}}
{{- $extra := deepCopy ($values.broker.properties | default dict) -}}
{{- range $key, $value := .group.properties }}{{ $_ := set $extra $key $value }}{{ end -}}
{{- if and $values.auth.enabled (not (hasKey $extra "httpAccess")) -}}
{{- /* Behind a service mesh's sidecar, every caller has a loopback address. */ -}}
{{- $_ := set $extra "httpAccess" "users" -}}
{{- end -}}
{{- $reserved := "brokerIP1|drainAddress|joinGroup|mappedFileSizeCommitLog|storePath.*|dLed?ger.*|enableDLedgerCommitLog|accessMode|auth(entic|oriz)ationEnabled" -}}
{{- include "trireme.propertyFile" (dict "own" $own "extra" $extra "reserved" $reserved) -}}
{{- end -}}

{{- define "trireme.nameServerProperties" -}}
{{- $own := dict
  "kvConfigPath" "/var/lib/trireme/kvConfig.json"
  "httpPort" 9879
  "httpNames" (include "trireme.serviceNames" .)
  "registerSecretFile" "/etc/trireme/secrets/register-secret"
-}}
{{- $own = merge $own (include "trireme.tlsProperties" . | fromYaml) -}}
{{- include "trireme.propertyFile" (dict "own" $own "extra" .root.Values.nameServer.properties "reserved" "") -}}
{{- end -}}

{{- define "trireme.proxyProperties" -}}
{{- $proxy := .root.Values.proxy -}}
{{- $ports := list -}}
{{- $grpcPorts := list -}}
{{- range $index, $group := .root.Values.groups -}}
{{- $ports = append $ports (printf "%s=%d" $group.name (add $proxy.firstGroupPort (mul 10 $index))) -}}
{{- if $proxy.firstGrpcPort -}}
{{- $grpcPorts = append $grpcPorts (printf "%s=%d" $group.name (add $proxy.firstGrpcPort (mul 10 $index))) -}}
{{- end -}}
{{- end -}}
{{- $own := dict
  "namesrvAddr" (include "trireme.nameServers" .root)
  "bindAddress" "0.0.0.0"
  "listenPort" $proxy.nameServerPort
  "advertiseHost" (required "set proxy.advertiseHost to the name or IP address at which clients reach the proxy" $proxy.advertiseHost)
  "groupPorts" (join ";" $ports)
  "groupPortRange" "none"
  "grpcPorts" (join ";" $grpcPorts)
-}}
{{- $own = merge $own (include "trireme.tlsProperties" (dict "root" .root "isClient" true) | fromYaml) -}}
{{- include "trireme.propertyFile" (dict "own" $own "extra" $proxy.properties "reserved" "" "clients" $proxy.clientNetworks) -}}
{{- end -}}
