{{/* `topics`, `auth.users` and `auth.acls` as a JSON array of the documents that `vltava apply` reads. */}}
{{- define "vltava.provisioned" -}}
{{- $documents := list -}}
{{- $version := "kafka.strimzi.io/v1" -}}

{{- /* A topic may be listed twice. It is created by its first entry, and later ones override its config. */ -}}
{{- $topics := .Values.topics -}}
{{- if .Values.examples.enabled }}{{ $topics = append $topics (dict "name" .Values.examples.topic) }}{{ end -}}
{{- $specs := dict -}}
{{- range $topic := $topics -}}
  {{- if not (hasKey $specs .name) -}}
    {{- $spec := dict "config" dict -}}
    {{- with .partitions }}{{ $_ := set $spec "partitions" (int .) }}{{ end -}}
    {{- with .replicationFactor }}{{ $_ := set $spec "replicas" (int .) }}{{ end -}}
    {{- $_ := set $specs .name $spec -}}
    {{- $documents = append $documents (dict "apiVersion" $version "kind" "KafkaTopic" "metadata" (dict "name" .name) "spec" $spec) -}}
  {{- end -}}
  {{- range $key, $value := .config }}{{ $_ := set (get $specs $topic.name).config $key (include "vltava.text" $value) }}{{ end -}}
{{- end -}}

{{- /* The passwords are in the job's variables. */ -}}
{{- $variables := dict -}}
{{- range $index, $user := .Values.auth.users }}{{ $_ := set $variables .name (printf "${env:PASSWORD_%d}" $index) }}{{ end -}}
{{- range $name, $variable := $variables -}}
  {{- $metadata := dict "name" $name -}}
  {{- $spec := dict "authentication" (dict "type" "scram-sha-512") -}}
  {{- $documents = append $documents (dict "apiVersion" "v1" "kind" "Secret" "metadata" $metadata "stringData" (dict "password" $variable)) -}}
  {{- $documents = append $documents (dict "apiVersion" $version "kind" "KafkaUser" "metadata" $metadata "spec" $spec) -}}
{{- end -}}

{{- range $index, $acl := .Values.auth.acls -}}
  {{- $resources := ternary (list (dict "type" "cluster")) list (eq (toString .cluster) "true") -}}
  {{- range $type, $name := pick . "topic" "group" "transactionalId" -}}
    {{- $resources = append $resources (dict "type" $type "name" $name "patternType" (ternary "literal" "prefix" (empty $acl.prefixed))) -}}
  {{- end -}}
  {{- $rules := list -}}
  {{- range $resources -}}
    {{- $rules = append $rules (dict "type" (ternary "allow" "deny" (empty $acl.deny)) "resource" . "operations" $acl.operations) -}}
  {{- end -}}
  {{- $metadata := dict "name" (printf "acls-%d" $index) "annotations" (dict "vltava.io/principal" .principal) -}}
  {{- if hasPrefix "User:" .principal }}{{ $metadata = dict "name" (trimPrefix "User:" .principal) }}{{ end -}}
  {{- $spec := dict "authorization" (dict "type" "simple" "acls" $rules) -}}
  {{- $documents = append $documents (dict "apiVersion" $version "kind" "KafkaUser" "metadata" $metadata "spec" $spec) -}}
{{- end -}}
{{- toJson $documents -}}
{{- end }}
