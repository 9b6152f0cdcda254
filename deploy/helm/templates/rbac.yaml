{{- /* A pod that the rollout has not reached still needs the account when it restarts. */}}
{{- $isUsed := .Values.rack.enabled }}
{{- range include "vltava.installedPods" . | fromJson }}
  {{- if eq (toString .serviceAccount) (include "vltava.name" $) }}{{ $isUsed = true }}{{ end }}
{{- end }}
{{- if $isUsed }}
{{- $name := printf "%s-%s-rack" .Release.Namespace (include "vltava.name" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "vltava.name" . }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
