{{/* The keys that follow from other values. `config` cannot set them. */}}
{{- define "vltava.ownKeys" -}}
{{- $sets := (include "vltava.listenerSets" . | fromJson).all -}}
{{- $controllers := list -}}
{{- $protocols := list -}}
{{- range $set := $sets -}}
  {{- $controllers = append $controllers (print "CONTROLLER" $set.suffix) -}}
  {{- range list "CLIENT" "EXTERNAL" "INTERNAL" "CONTROLLER" -}}
    {{- $protocols = append $protocols (printf "%s%s:%s" . $set.suffix $set.protocol) -}}
  {{- end -}}
{{- end -}}
{{- if .Values.auth.clientCaSecretName }}{{ $protocols = append $protocols "MTLS:SSL" }}{{ end -}}
controller.quorum.voters: {{ include "vltava.voters" . | replace ":9093" (printf ":%d" (add 9093 (first $sets).offset)) }}
controller.listener.names: {{ join "," $controllers }}
inter.broker.listener.name: INTERNAL{{ (first $sets).suffix }}
listener.security.protocol.map: {{ join "," $protocols }}
log.dirs: /var/lib/kafka/data/log
vltava.metrics.listener: 0.0.0.0:9644
{{- /* Pods with empty volumes must not outvote one that has the metadata log. */}}
vltava.quorum.unanimous.bootstrap: true
{{- /* A pod's name may appear in DNS only after the pod has started. */}}
vltava.advertised.listeners.verify: false
{{- range $key, $value := pick (.Values.store | default dict) "url" "endpoint" "region" }}
{{- if $value }}
vltava.store.{{ $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- if .Values.tls.enabled }}
ssl.keystore.type: PEM
ssl.keystore.location: /run/vltava/node.pem
ssl.truststore.type: PEM
ssl.truststore.location: /etc/vltava-tls/ca.crt
{{- end }}
{{- if .Values.auth.enabled }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
listener.name.internal.sasl.enabled.mechanisms: PLAIN
listener.name.controller.sasl.enabled.mechanisms: PLAIN
sasl.mechanism.inter.broker.protocol: PLAIN
sasl.mechanism.controller.protocol: PLAIN
{{- end }}
{{- if .Values.console.enabled }}
vltava.console.read.only: {{ .Values.console.readOnly }}
vltava.console.http.allowed.hosts: {{ concat (include "vltava.consoleNames" . | splitList ",") .Values.console.hosts | join "," }}
{{- if .Values.tls.enabled }}
vltava.console.listeners.https.ssl.keystore.type: PEM
vltava.console.listeners.https.ssl.keystore.location: /run/vltava/node.pem
{{- end }}
{{- end }}
{{- end }}

{{/* The names of the console's Service, separated by commas. */}}
{{- define "vltava.consoleNames" -}}
{{- $name := printf "%s-console" (include "vltava.name" .) -}}
{{ $name }},{{ $name }}.{{ .Release.Namespace }},{{ $name }}.{{ .Release.Namespace }}.svc,{{ $name }}.{{ include "vltava.domain" . }}
{{- end }}

{{/* The keys that `config` may override. */}}
{{- define "vltava.defaultKeys" -}}
{{- $replicas := min 3 .Values.brokers.count -}}
{{- $inSync := max 1 (sub $replicas 1) -}}
default.replication.factor: {{ $replicas }}
offsets.topic.replication.factor: {{ $replicas }}
transaction.state.log.replication.factor: {{ $replicas }}
min.insync.replicas: {{ $inSync }}
transaction.state.log.min.isr: {{ $inSync }}
share.coordinator.state.topic.replication.factor: {{ $replicas }}
share.coordinator.state.topic.min.isr: {{ $inSync }}
{{- $config := .Values.config | default dict }}
{{- $hasStore := or (.Values.store).url (get $config "vltava.store.url") }}
{{- /* Without this key, a restore returns ordinary topics empty. A node without a backup rejects it. */}}
{{- if and $hasStore (ne (get $config "vltava.backup.enable" | toString | lower) "false") }}
vltava.backup.all.topics: true
{{- end }}
{{- if .Values.auth.enabled }}
sasl.enabled.mechanisms: SCRAM-SHA-512
super.users: User:admin
{{- end }}
{{- if .Values.console.enabled }}
{{- $url := printf "%s://%s-%%s.%s:8083" (ternary "https" "http" .Values.tls.enabled) (include "vltava.name" .) (include "vltava.domain" .) }}
{{- if (.Values.connect).enabled }}
vltava.console.connect.url: {{ printf $url "connect" }}
{{- end }}
{{- if (.Values.tables).enabled }}
vltava.console.tables.url: {{ printf $url "tables" | replace ":8083" ":8181" }}
{{- end }}
{{- /* The console would send the password of each of its users to the JVM that runs the plug-ins. */}}
{{- if and (.Values.apacheConnect).enabled (not .Values.auth.enabled) }}
vltava.console.connect{{ if (.Values.connect).enabled }}.apache{{ end }}.url: {{ printf $url "apache-connect" }}
{{- end }}
{{- end }}
{{- end }}

{{- define "vltava.serverProperties" -}}
{{- $keys := include "vltava.defaultKeys" . | fromYaml -}}
{{- range $key, $value := .Values.config }}{{ $_ := set $keys $key $value }}{{ end -}}
{{- range $key, $value := include "vltava.ownKeys" . | fromYaml }}{{ $_ := set $keys $key $value }}{{ end -}}
{{- $sets := (include "vltava.listenerSets" . | fromJson).all -}}
{{- /* A key for one listener applies to that listener in each set. */ -}}
{{- range $key, $value := deepCopy $keys -}}
  {{- with regexFind `(?i)^listener\.name\.(client|external|internal|controller)\b` $key -}}
    {{- $prefix := . -}}
    {{- $_ := unset $keys $key -}}
    {{- range $sets }}{{ $_ := set $keys (print $prefix .suffix (trimPrefix $prefix $key)) $value }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- /* The nodes and clients on listeners without authentication keep their access until those close. */ -}}
{{- range $sets -}}
  {{- if and $.Values.auth.enabled (not (hasPrefix "SASL" .protocol)) -}}
    {{- $_ := set $keys "super.users" (print (get $keys "super.users") ";User:ANONYMOUS") -}}
  {{- end -}}
{{- end -}}
{{- include "vltava.properties" $keys -}}
{{- end }}
