{{- $values := .Values.serviceAccount | default dict }}
{{- $account := include "vltava.account" . | default (include "vltava.name" .) }}
{{- $created := dict }}
{{- if or $values.create (and (not $values.name) (or $values.annotations .Values.rack.enabled)) }}
  {{- $_ := set $created $account $values.annotations }}
{{- else if $values.annotations }}
  {{- fail "serviceAccount.annotations cannot change an existing account: set serviceAccount.create=true" }}
{{- end }}
{{- $readers := ternary (list $account) list .Values.rack.enabled }}
{{- /* A pod that the rollout has not reached still needs its account and its role when it restarts. */}}
{{- range include "vltava.installedPods" . | fromJson }}
  {{- if .readsRack }}{{ $readers = append $readers .serviceAccount }}{{ end }}
  {{- range without (compact (list .serviceAccount)) "default" }}
    {{- $old := include "vltava.lookup" (list $ "v1" "ServiceAccount" .) | fromJson }}
    {{- $owner := dig "metadata" "labels" dict $old }}
    {{- if and (not (hasKey $created .)) (eq (get $owner "app.kubernetes.io/name") "vltava") (eq (get $owner "app.kubernetes.io/instance") $.Release.Name) }}
      {{- $_ := set $created . $old.metadata.annotations }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $name, $annotations := $created }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- set (include "vltava.metadata" (list $ "") | fromYaml) "name" $name | toYaml | nindent 2 }}
  annotations: {{ $annotations | default dict | toJson }}
{{- end }}
{{- if $readers }}
{{- $name := printf "%s-%s-rack" .Release.Namespace (include "vltava.name" .) }}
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
  {{- range uniq $readers }}
  - {kind: ServiceAccount, name: {{ quote . }}, namespace: {{ $.Release.Namespace | quote }}}
  {{- end }}
{{- end }}
