{{- /*
The definitions of the operator's resources, unless Strimzi or another release has installed them. Deleting one deletes
all its resources and their Secrets, so Helm and Argo CD are told to keep them. files/specs.yaml has the schemas.
*/ -}}
{{- if and (.Values.operator).enabled (ne (toString .Values.operator.installDefinitions) "false") }}
{{- $columns := dict "KafkaTopic" (dict "Partitions" ".spec.partitions" "Replicas" ".spec.replicas") "KafkaUser" (dict "Authentication" ".spec.authentication.type") "KafkaConnector" (dict "Class" ".spec.class") }}
{{- range $kind, $short := dict "KafkaTopic" "kt" "KafkaUser" "ku" "KafkaConnector" "kctr" }}
{{- $name := printf "%ss.kafka.strimzi.io" (lower $kind) }}
{{- $versions := $.Capabilities.APIVersions }}
{{- $exists := or ($versions.Has (print "kafka.strimzi.io/v1/" $kind)) ($versions.Has (print "kafka.strimzi.io/v1beta2/" $kind)) }}
{{- $owner := dict }}
{{- if $exists }}
  {{- $owner = lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name | dig "metadata" "annotations" dict }}
{{- end }}
{{- if or (not $exists) (and (eq (get $owner "meta.helm.sh/release-name") $.Release.Name) (eq (get $owner "meta.helm.sh/release-namespace") $.Release.Namespace)) }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  group: kafka.strimzi.io
  scope: Namespaced
  names: {kind: {{ $kind }}, plural: {{ lower $kind }}s, shortNames: [{{ $short }}], categories: [strimzi]}
  versions:
    {{- range list "v1" "v1beta2" }}
    {{- $spec := get ($.Files.Get "files/specs.yaml" | fromYaml) $kind }}
    {{- if and (eq . "v1beta2") (eq $kind "KafkaUser") }}
      {{- /* A rule of that version may have `operation` instead. */}}
      {{- $_ := set $spec.properties.authorization.properties.acls.items "required" (list "resource") }}
    {{- end }}
    - name: {{ . }}
      served: true
      storage: {{ eq . "v1" }}
      subresources:
        status: {}
        {{- if eq $kind "KafkaConnector" }}
        scale: {specReplicasPath: .spec.tasksMax, statusReplicasPath: .status.tasksMax}
        {{- end }}
      schema:
        openAPIV3Schema:
          type: object
          {{- if eq . "v1" }}
          required: [spec]
          {{- end }}
          properties:
            spec: {{ toJson $spec }}
            status: {type: object, x-kubernetes-preserve-unknown-fields: true}
      additionalPrinterColumns:
        - {name: Cluster, type: string, jsonPath: '.metadata.labels.strimzi\.io/cluster'}
        {{- range $title, $path := get $columns $kind }}
        - {name: {{ $title }}, type: string, jsonPath: {{ $path }}}
        {{- end }}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[0].reason'}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
