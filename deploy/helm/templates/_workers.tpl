{{/*
The enabled ones of Connect, Apache's Connect and the other services, as JSON by name. Each has its values, its port, its keys and
the arguments of `vltava acls add` that grant its roles. The defaults here apply after `--reuse-values` from an older chart.
*/}}
{{- define "vltava.workers" -}}
{{- $found := dict -}}
{{- range $name, $port := dict "connect" 8083 "apache-connect" 8083 "registry" 8081 "proxy" 8082 "tables" 8181 -}}
{{- $isApache := eq $name "apache-connect" -}}
{{- $section := ternary "apacheConnect" $name $isApache -}}
{{- if (get $.Values $section | default dict).enabled -}}
  {{- $own := dict "port" $port "replicas" 2 "resources" dict -}}
  {{- range $key, $value := get $.Values $section }}{{ $_ := set $own $key $value }}{{ end -}}
  {{- $replicas := min 3 $.Values.brokers.count -}}
  {{- $keys := dict "kafkastore.topic" "_schemas" "kafkastore.topic.replication.factor" $replicas -}}
  {{- if eq $name "tables" -}}
    {{- $keys = include "vltava.tableKeys" $ | fromYaml -}}
  {{- else if eq $name "proxy" -}}
    {{- $keys = include "vltava.proxyKeys" $ | fromYaml -}}
  {{- else if ne $name "registry" -}}
    {{- $keys = dict "group.id" "connect-cluster" "vltava.allowed.directories" "/mnt" -}}
    {{- if $isApache -}}
      {{- $json := "org.apache.kafka.connect.json.JsonConverter" -}}
      {{- $keys = dict "group.id" $name "plugin.path" "/plugins" "key.converter" $json "value.converter" $json -}}
    {{- end -}}
    {{- range $store, $topic := dict "config" "configs" "offset" "offsets" "status" "status" -}}
      {{- $_ := set $keys (print $store ".storage.topic") (print $name "-" $topic) -}}
      {{- $_ := set $keys (print $store ".storage.replication.factor") $replicas -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $keys "listeners" (printf "%s://0.0.0.0:%d" (ternary "https" "http" $.Values.tls.enabled) $port) -}}
  {{- /* While authentication is being turned on, the brokers' old listeners admit anyone too. */ -}}
  {{- if and $.Values.auth.enabled (not $isApache) (not (hasPrefix "SASL" (first (include "vltava.listenerSets" $ | fromJson).all).protocol)) -}}
    {{- $_ := set $keys "http.authentication" "none" -}}
  {{- end -}}
  {{- if $.Values.tls.enabled -}}
    {{- if not (or $own.tlsSecretName $.Values.tls.certManager.issuerName) -}}
      {{- fail (printf "tls.secretName needs %s.tlsSecretName, a Secret with the certificate of its REST API" $section) -}}
    {{- end -}}
    {{- /* The pods reach each other by their addresses, which no certificate names. */ -}}
    {{- $stores := dict "keystore.type" "PEM" "keystore.location" "/run/vltava/https.pem" "truststore.type" "PEM" "truststore.location" "/etc/vltava-https/ca.crt" "endpoint.identification.algorithm" "" -}}
    {{- if $isApache -}}
      {{- /* Its REST server reads no PEM. plugins.sh and service.sh convert the files, whose password protects nothing. */ -}}
      {{- $stores = dict "keystore.type" "PKCS12" "keystore.location" "/run/vltava/https.p12" "keystore.password" "changeit" "truststore.type" "PKCS12" "truststore.location" "/run/vltava/trust.p12" "truststore.password" "changeit" -}}
    {{- end -}}
    {{- range $key, $value := $stores -}}
      {{- $_ := set $keys (print "listeners.https.ssl." $key) $value -}}
    {{- end -}}
  {{- else if $own.tlsSecretName -}}
    {{- fail (printf "%s.tlsSecretName needs tls.enabled=true" $section) -}}
  {{- end -}}
  {{- if eq $.Values.auth.enabled (empty $own.passwordSecretName) -}}
    {{- fail (printf "set both or neither of auth.enabled and %s.passwordSecretName, a Secret with the key `password`" $section) -}}
  {{- end -}}
  {{- range $.Values.auth.users -}}
    {{- if eq .name $name }}{{ fail (printf "the chart creates the user %s: remove it from auth.users" $name) }}{{ end -}}
  {{- end -}}
  {{- $secrets := dict -}}
  {{- range $.Values.auth.users }}{{ $_ := set $secrets .name .secretName }}{{ end -}}
  {{- $logins := list -}}
  {{- range $own.restUsers -}}
    {{- if not (hasKey $secrets .) }}{{ fail (printf "%s.restUsers has %s, who is not in auth.users" $section .) }}{{ end -}}
    {{- $logins = append $logins (dict "name" . "secretName" (get $secrets .)) -}}
  {{- end -}}
  {{- $_ := set $own "logins" $logins -}}
  {{- range $key, $value := $own.config -}}
    {{- if regexMatch `^(listeners|host\.name|peer\.url|rest\.advertised\..*|(kafkastore\.|client\.)?(bootstrap\.servers|security\.protocol))$` $key -}}
      {{- fail (printf "%s.config.%s is set by the chart: remove it" $section $key) -}}
    {{- end -}}
    {{- $_ := set $keys $key (include "vltava.text" $value) -}}
  {{- end -}}

  {{- $names := dict -}}
  {{- range $key, $value := $keys }}{{ $_ := set $names $key (include "vltava.word" (toString $value)) }}{{ end -}}
  {{- $acls := list -}}
  {{- if eq $name "registry" -}}
    {{- $role := print "--role=registry --topic=" (get $names "kafkastore.topic") -}}
    {{- if get $keys "kafkastore.transactional.id" -}}
      {{- $role = print $role " --transactional-id=" (get $names "kafkastore.transactional.id") -}}
    {{- end -}}
    {{- $acls = list $role -}}
  {{- else if eq $name "tables" -}}
    {{- $acls = list (print "--role=tables --group=" (get $names "group.id")) -}}
  {{- else if eq $name "proxy" -}}
    {{- $acls = list (ternary "--role=proxy" (print "--role=proxy --group=" (get $names "peer.group.id")) (empty (get $keys "peer.group.id"))) -}}
  {{- else -}}
    {{- /* The connectors have the worker's user, so that user gets both roles. */ -}}
    {{- $common := print " --group=" (get $names "group.id") " --topic=" (get $names "offset.storage.topic") -}}
    {{- $others := print " --topic=" (get $names "config.storage.topic") " --topic=" (get $names "status.storage.topic") -}}
    {{- $acls = list (print "--role=connect" $common $others) (print "--role=connectors" $common) -}}
  {{- end -}}
  {{- $_ := set $found $name (set (set $own "keys" $keys) "acls" $acls) -}}
{{- end -}}
{{- end -}}
{{- toJson $found -}}
{{- end }}

{{/* The pod template of a worker. The argument is a list of the root context, and a name and a value of "vltava.workers". */}}
{{- define "vltava.workerTemplate" -}}
{{- $root := first . }}
{{- $name := index . 1 }}
{{- $own := last . }}
{{- $v := $root.Values }}
{{- $isApache := eq $name "apache-connect" }}
{{- $selector := set (include "vltava.selector" $root | fromYaml) "app.kubernetes.io/component" $name }}
{{- $hasSasl := hasPrefix "SASL" (first (include "vltava.listenerSets" $root | fromJson).all).protocol }}
metadata:
  labels: {{ toJson $selector }}
  annotations: {{ toJson $v.podAnnotations }}
spec:
  {{- include "vltava.pod" $root | nindent 2 }}
  {{- with $own.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ toJson $selector }}}}
  {{- if or $hasSasl $isApache }}
  initContainers:
  {{- end }}
  {{- if $isApache }}
    - name: plugins
      {{- include "vltava.container" $root | nindent 6 }}
      command: [bash, /etc/vltava/plugins.sh]
      args:
        {{- range $own.plugins }}
        - {{ printf "%s %s %s" .name .sha256 .url | replace "$" "$$" | toJson }}
        {{- else }} []
        {{- end }}
      env: []
      resources: {{ toJson $own.resources }}
      volumeMounts:
        {{- include "vltava.workerMounts" (list $root $name) | nindent 8 }}
  {{- end }}
  {{- if $hasSasl }}
    {{- /* The job cannot create this user, because `helm --wait` runs it only when all pods are ready. */}}
    - name: user
      {{- include "vltava.container" $root | nindent 6 }}
      command: [bash, -c]
      args:
        - |
          source /etc/vltava/client.sh
          retry set_user {{ $name }} "$OWN_PASSWORD"
          {{- range $own.acls }}
          retry client acls add --principal=User:{{ $name }} {{ . }}
          {{- end }}
          rm /run/vltava/client.properties
      env:
        {{- include "vltava.connection" (list $root 9094) | nindent 8 }}
        - {name: SASL_MECHANISM, value: PLAIN}
        - {name: SASL_USER, value: admin}
        {{- include "vltava.password" (list "SASL_PASSWORD" $v.auth.adminSecretName) | nindent 8 }}
        {{- include "vltava.password" (list "OWN_PASSWORD" $own.passwordSecretName) | nindent 8 }}
      resources: {{ toJson $own.resources }}
      volumeMounts:
        {{- include "vltava.mounts" $root | nindent 8 }}
  {{- end }}
  containers:
    - name: {{ $name }}
      {{- $container := include "vltava.container" $root | fromYaml }}
      {{- if $isApache }}
      {{- $_ := set $container "image" ($own.image | default "apache/kafka:4.3.1") }}
      {{- $_ := set $container "imagePullPolicy" "IfNotPresent" }}
      {{- end }}
      {{- toYaml $container | nindent 6 }}
      command: [bash, /etc/vltava/service.sh, {{ $name }}]
      env:
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        {{- if and $isApache $v.tls.enabled }}
        {{- /* Its REST server rejects a Host that its certificate lacks. CoreDNS names each pod below the Service. */}}
        - {name: POD_DOMAIN, value: {{ printf "%s-%s.%s" (include "vltava.name" $root) $name (include "vltava.domain" $root) }}}
        {{- end }}
        {{- /* Kubernetes would expand $(NAME). */}}
        - {name: PROPERTIES, value: {{ include "vltava.properties" $own.keys | replace "$" "$$" | toJson }}}
        {{- include "vltava.connection" (list $root 9092) | nindent 8 }}
        {{- if $hasSasl }}
        - {name: SASL_MECHANISM, value: SCRAM-SHA-512}
        - {name: SASL_USER, value: {{ $name }}}
        {{- include "vltava.password" (list "SASL_PASSWORD" $own.passwordSecretName) | nindent 8 }}
        {{- range $index, $login := $own.logins }}
        - {name: REST_USER_{{ $index }}, value: {{ quote $login.name }}}
        {{- include "vltava.password" (list (printf "REST_PASSWORD_%d" $index) $login.secretName) | nindent 8 }}
        {{- end }}
        {{- end }}
        {{- if eq $name "tables" }}
        {{- include "vltava.tableVariables" $root | nindent 8 }}
        {{- end }}
      ports:
        - {name: rest, containerPort: {{ $own.port }}}
      {{- if $isApache }}
      {{- /* The JVM scans all plug-ins before it listens. */}}
      startupProbe: {tcpSocket: {port: rest}, periodSeconds: 5, failureThreshold: 120}
      {{- end }}
      livenessProbe: {tcpSocket: {port: rest}, timeoutSeconds: 10, failureThreshold: 6}
      readinessProbe:
        {{- if eq $name "connect" }}
        httpGet: {path: /health, port: rest, scheme: {{ ternary "HTTPS" "HTTP" $v.tls.enabled }}}
        {{- else }}
        tcpSocket: {port: rest}
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 5
      resources: {{ toJson $own.resources }}
      volumeMounts:
        {{- include "vltava.workerMounts" (list $root $name) | nindent 8 }}
  volumes:
    {{- include "vltava.clientVolumes" $root | nindent 4 }}
    {{- if $isApache }}
    - {name: plugins, emptyDir: {}}
    - {name: tmp, emptyDir: {}}
    {{- end }}
    {{- if eq $name "tables" }}
    - {name: state, emptyDir: {}}
    {{- end }}
    {{- if $v.tls.enabled }}
    - name: https
      secret: {secretName: {{ $own.tlsSecretName | default (printf "%s-%s-tls" (include "vltava.name" $root) $name) | quote }}}
    {{- end }}
{{- end }}

{{/* The mounts of a worker's container. The argument is a list of the root context and the worker's name. */}}
{{- define "vltava.workerMounts" -}}
{{ include "vltava.mounts" (first .) }}
{{- if (first .).Values.tls.enabled }}
- {name: https, mountPath: /etc/vltava-https, readOnly: true}
{{- end }}
{{- if eq (last .) "apache-connect" }}
- {name: plugins, mountPath: /plugins}
- {name: tmp, mountPath: /tmp}
{{- end }}
{{- if eq (last .) "tables" }}
- {name: state, mountPath: /run/vltava-state}
{{- end }}
{{- end }}
