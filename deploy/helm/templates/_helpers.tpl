{{/* The prefix of all names. It leaves room for the suffixes of pods and of their revision labels. */}}
{{- define "vltava.name" -}}
{{- ternary .Release.Name (printf "%s-vltava" .Release.Name) (contains "vltava" .Release.Name) -}}
{{- end }}

{{- define "vltava.selector" -}}
app.kubernetes.io/name: vltava
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "vltava.labels" -}}
{{ include "vltava.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The metadata of a resource. The argument is a list of the root context and a suffix for the name. */}}
{{- define "vltava.metadata" -}}
{{- $root := first . -}}
name: {{ include "vltava.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "vltava.labels" $root | nindent 2 }}
{{- end }}

{{- define "vltava.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "vltava.podDomain" -}}
{{ include "vltava.name" . }}-nodes.{{ include "vltava.domain" . }}
{{- end }}

{{/* The StatefulSets, as YAML. The first `controllerPods` pods of each are controllers. */}}
{{- define "vltava.sets" -}}
{{- $separate := eq .Values.mode "separate" -}}
broker:
  count: {{ .Values.brokers.count }}
  firstNodeId: 0
  controllerPods: {{ ternary 0 .Values.controllers.count $separate }}
  values: brokers
{{- if $separate }}
controller:
  count: {{ .Values.controllers.count }}
  firstNodeId: 9000
  controllerPods: {{ .Values.controllers.count }}
  values: controllers
{{- end }}
{{- end }}

{{- define "vltava.voters" -}}
{{- $voters := list -}}
{{- range $role, $set := include "vltava.sets" . | fromYaml -}}
  {{- range until (int $set.controllerPods) -}}
    {{- $host := printf "%s-%s-%d.%s" (include "vltava.name" $) $role . (include "vltava.podDomain" $) -}}
    {{- $voters = append $voters (printf "%d@%s:9093" (add $set.firstNodeId .) $host) -}}
  {{- end -}}
{{- end -}}
{{- join "," $voters -}}
{{- end }}

{{/* Derived and not random, so that every rendering gives the same id, also without access to Kubernetes. */}}
{{- define "vltava.clusterId" -}}
{{- $digest := printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 21 -}}
{{- .Values.clusterId | default (printf "%sA" $digest) -}}
{{- end }}

{{- define "vltava.protocol" -}}
{{ ternary "SASL_" "" .Values.auth.enabled }}{{ ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- end }}

{{- define "vltava.tlsSecret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "vltava.name" .)) }}
{{- end }}

{{/* A configuration value as text. Helm would print a large integer with an exponent. */}}
{{- define "vltava.text" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) -}}
  {{- ternary "9223372036854775807" (toString (int64 .)) (ge . 9.223372036854775e18) -}}
{{- else -}}
  {{- toString . -}}
{{- end -}}
{{- end }}

{{/* One word for the shell. */}}
{{- define "vltava.word" -}}
'{{ replace "'" "'\\''" . }}'
{{- end }}

{{- define "vltava.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "vltava.pod" -}}
automountServiceAccountToken: false
{{- /* A Service named kafka would add KAFKA_* variables. */}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "vltava.mounts" -}}
- {name: files, mountPath: /etc/vltava, readOnly: true}
- {name: run, mountPath: /run/vltava}
{{- if .Values.tls.enabled }}
- {name: tls, mountPath: /etc/vltava-tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "vltava.volumes" -}}
- name: run
  emptyDir: {medium: Memory, sizeLimit: 8Mi}
{{- end }}

{{/* Clients get the CA's certificate, and not the nodes' private key. */}}
{{- define "vltava.clientVolumes" -}}
{{ include "vltava.volumes" . }}
- name: files
  configMap: {name: {{ include "vltava.name" . }}}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "vltava.tlsSecret" . | quote }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end }}
{{- end }}

{{/* A variable from the key `password` of a Secret. The argument is a list of their names. */}}
{{- define "vltava.password" -}}
- name: {{ first . }}
  valueFrom:
    secretKeyRef: {name: {{ last . | quote }}, key: password}
{{- end }}

{{/* A dictionary as a properties file. */}}
{{- define "vltava.properties" -}}
{{- range $key, $value := . -}}
{{ $key }}={{ include "vltava.text" $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{ end -}}
{{- end }}

{{/* The service account that `serviceAccount` selects, or nothing. */}}
{{- define "vltava.account" -}}
{{- with .Values.serviceAccount -}}
  {{- if or .create .name .annotations }}{{ .name | default (include "vltava.name" $) }}{{ end -}}
{{- end -}}
{{- end }}

{{/*
Adds the user's labels, variables, volumes and mounts to a pod template, in place. The argument is a list of the root
context, the template, and the values that have `extraEnv`.
*/}}
{{- define "vltava.extend" -}}
{{- $template := index . 1 -}}
{{- $_ := merge $template.metadata.labels ((first .).Values.podLabels | default dict) -}}
{{- $container := first $template.spec.containers -}}
{{- range $value, $to := dict "extraEnv" (list $container "env" "name") "extraVolumeMounts" (list $container "volumeMounts" "mountPath") "extraVolumes" (list $template.spec "volumes" "name") -}}
  {{- range $extra := get (last $) $value | default list -}}
    {{- $items := get (first $to) (index $to 1) -}}
    {{- range $items -}}
      {{- if eq (get . (last $to)) (get $extra (last $to)) -}}
        {{- fail (printf "%s has the %s %s, which the pod already uses: choose another one" $value (last $to) (get . (last $to))) -}}
      {{- end -}}
    {{- end -}}
    {{- $_ := set (first $to) (index $to 1) (append $items $extra) -}}
  {{- end -}}
{{- end -}}
{{- end }}
