apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
data:
  {{- /* checks.yaml compares these two with the values of an upgrade. */}}
  voters: {{ include "vltava.voters" . | quote }}
  clusterId: {{ include "vltava.clusterId" . | quote }}
  server.properties: |
    {{- include "vltava.serverProperties" . | trimSuffix "\n" | nindent 4 }}
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
