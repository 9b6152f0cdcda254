{{- if (.Values.prometheusRule).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* Each release installs its own rules, so they select only the metrics of its pods. */}}
  {{- $scope := printf "namespace=\"%s\",pod=~\"%s-.*\"" .Release.Namespace (include "vltava.name" .) }}
  {{- $rules := .Files.Get "files/alerts.yaml" | replace "job!=\"\"" $scope }}
  {{- /* Recorded series lack the label `pod`, so each release records them under names of its own. */}}
  {{- $release := printf "%s__%s" .Release.Namespace (include "vltava.name" .) | replace "-" "_" | replace "." "_" }}
  {{- $rules = replace ":vltava_" (printf ":vltava_%s__" $release) $rules }}
  {{- with .Values.prometheusRule.manualUrl }}
  {{- $rules = replace "file:///usr/share/doc/vltava/docs" (trimSuffix "/" .) $rules }}
  {{- end }}
  {{- $rules | nindent 2 }}
{{- end }}
