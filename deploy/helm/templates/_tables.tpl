{{/* The keys of the table service that `tables.config` may override. */}}
{{- define "vltava.tableKeys" -}}
{{- $config := .Values.tables.config | default dict -}}
{{- $store := .Values.store | default dict -}}
{{- if not (or (get $config "store.url") (get $config "catalog.uri")) -}}
  {{- fail "tables.enabled needs store.url or catalog.uri under tables.config. Use another bucket than the backup's; if you have tables already, they are in `tables` below the chart's store.url" -}}
{{- end -}}
group.id: vltava-tables
state.dir: /run/vltava-state
{{- /* An external catalog chooses the location of its tables. */}}
{{- if and $store.url (not (get $config "store.url")) }}
{{- range $key, $value := pick $store "endpoint" "region" }}
{{- if $value }}
store.{{ $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- end }}
{{- if (.Values.registry).enabled }}
schema.registry.url: {{ ternary "https" "http" .Values.tls.enabled }}://{{ include "vltava.name" . }}-registry.{{ include "vltava.domain" . }}:8081
{{- if .Values.tls.enabled }}
schema.registry.ssl.truststore.type: PEM
schema.registry.ssl.truststore.location: /etc/vltava-tls/ca.crt
{{- end }}
{{- end }}
{{- end }}

{{/* The variables from which service.sh makes the table service's secret keys. It never gets the nodes' store keys. */}}
{{- define "vltava.tableVariables" -}}
{{- $config := .Values.tables.config | default dict -}}
{{- with .Values.tables.storeSecretName }}
- {name: STORE_ACCESS_KEY_ID, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: accessKeyId, optional: true}}}
- {name: STORE_SECRET_ACCESS_KEY, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: secretAccessKey}}}
{{- end }}
{{- with .Values.tables.catalogSecretName }}
- {name: CATALOG_CREDENTIAL, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: credential}}}
{{- end }}
{{- /* Only the chart's own registry gets the service's password. */}}
{{- if and (.Values.registry).enabled (not (hasKey $config "schema.registry.url")) }}
- {name: HAS_OWN_REGISTRY, value: "true"}
{{- end }}
{{- end }}
