{{/* The keys of the REST proxy that `proxy.config` may override. */}}
{{- define "vltava.proxyKeys" -}}
{{- $scheme := ternary "https" "http" .Values.tls.enabled -}}
peer.group.id: vltava-proxy
{{- /* Any pod serves any consumer instance, and a pod's own address ends with the pod. */}}
advertised.listeners: {{ $scheme }}://{{ include "vltava.name" . }}-proxy.{{ include "vltava.domain" . }}:8082
{{- if (.Values.registry).enabled }}
schema.registry.url: {{ $scheme }}://{{ include "vltava.name" . }}-registry.{{ include "vltava.domain" . }}:8081
{{- if .Values.tls.enabled }}
schema.registry.ssl.truststore.type: PEM
schema.registry.ssl.truststore.location: /etc/vltava-tls/ca.crt
{{- end }}
{{- end }}
{{- end }}
