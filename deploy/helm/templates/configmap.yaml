apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
data:
  {{- /* checks.yaml compares these two with the values of an upgrade. */}}
  voters: {{ include "vltava.voters" . | quote }}
  clusterId: {{ include "vltava.clusterId" . | quote }}
  {{- /* scale-down.yaml needs the count also while the StatefulSet is scaled by hand, or deleted. */}}
  brokers: {{ quote (int .Values.brokers.count) }}
  {{- /* Only pods of chart 0.1.0 read server.properties here. It must not change while one of them exists. */}}
  {{- $properties := include "vltava.serverProperties" . }}
  {{- range include "vltava.installedPods" . | fromJson }}
    {{- if .mountsConfigMap }}
      {{- $properties = include "vltava.lookup" (list $ "v1" "ConfigMap" (include "vltava.name" $)) | fromJson | dig "data" "server.properties" $properties }}
    {{- end }}
  {{- end }}
  server.properties: |
    {{- $properties | trimSuffix "\n" | nindent 4 }}
  {{- (.Files.Glob "files/*.sh").AsConfig | nindent 2 }}
