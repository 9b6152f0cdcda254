{{/* `lookup` in the release's namespace, as JSON. The argument is the root context, an API version, a kind and a name. */}}
{{- define "vltava.lookup" -}}
{{- lookup (index . 1) (index . 2) (first .).Release.Namespace (last .) | toJson -}}
{{- end }}

{{/* "vltava.peering" and the state of each installed pod and pod template, as JSON by name. Empty without access to Kubernetes. */}}
{{- define "vltava.installedPods" -}}
{{- $pods := dict -}}
{{- range $role, $set := include "vltava.sets" . | fromYaml -}}
  {{- $name := printf "%s-%s" (include "vltava.name" $) $role -}}
  {{- $spec := (include "vltava.lookup" (list $ "apps/v1" "StatefulSet" $name) | fromJson).spec | default dict -}}
  {{- if $spec.replicas }}{{ $_ := set $pods (print "statefulset/" $name) $spec.template }}{{ end -}}
  {{- range until (int (max $set.count $spec.replicas)) -}}
    {{- with include "vltava.lookup" (list $ "v1" "Pod" (printf "%s-%d" $name .)) | fromJson -}}
      {{- $_ := set $pods (print "pod/" .metadata.name) . -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $found := dict -}}
{{- range $name, $pod := $pods -}}
  {{- $peering := dig "metadata" "annotations" "vltava/peering" "{}" $pod | fromJson -}}
  {{- if not $peering -}}
    {{- /* A pod of chart 0.1.0. */ -}}
    {{- $protocol := "PLAINTEXT" -}}
    {{- $passwords := list -}}
    {{- range $pod.spec.volumes }}{{ if eq .name "tls" }}{{ $protocol = "SSL" }}{{ end }}{{ end -}}
    {{- range $pod.spec.containers }}{{ if eq .name "vltava" }}{{ range .env }}{{ if eq .name "ADMIN_PASSWORD" -}}
      {{- $protocol = print "SASL_" $protocol -}}
      {{- $passwords = list .valueFrom.secretKeyRef.name -}}
    {{- end }}{{ end }}{{ end }}{{ end -}}
    {{- $peering = dict "listeners" (list (print $protocol " on set 1")) "passwords" $passwords "mountsConfigMap" true -}}
  {{- end -}}
  {{- $_ := set $peering "revision" (dig "metadata" "annotations" "vltava/revision" "" $pod) -}}
  {{- $_ := set $peering "serviceAccount" $pod.spec.serviceAccountName -}}
  {{- range $pod.spec.initContainers }}{{ if eq .name "rack" }}{{ $_ := set $peering "readsRack" true }}{{ end }}{{ end -}}
  {{- range dig "status" "conditions" list $pod -}}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $_ := set $peering "isReady" true }}{{ end -}}
  {{- end -}}
  {{- $_ := set $found $name $peering -}}
{{- end -}}
{{- toJson $found -}}
{{- end }}

{{/* A quantity in bytes. Kubernetes stores 1024Mi as 1Gi. */}}
{{- define "vltava.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "Ki" 0x400 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 -}}
{{- mulf (regexReplaceAll "[A-Za-z]+$" (toString .) "") (get $units (regexFind "[A-Za-z]+$" (toString .)) | default 1) | int64 -}}
{{- end }}
