{{- range $name, $own := include "vltava.workers" . | fromJson }}
{{- $selector := set (include "vltava.selector" $ | fromYaml) "app.kubernetes.io/component" $name }}
{{- $metadata := include "vltava.metadata" (list $ (print "-" $name)) | nindent 2 }}
{{- $template := include "vltava.workerTemplate" (list $ $name $own) | fromYaml }}
{{- with $template.Error }}{{ fail . }}{{ end }}
{{- include "vltava.extend" (list $ $template $own) }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata }}
spec:
  replicas: {{ $own.replicas }}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    {{- toYaml $template | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- $metadata }}
spec:
  {{- with $.Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {{ toJson $selector }}
  ports:
    - {name: rest, port: {{ $own.port }}}
{{- if $.Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
{{- if and $.Values.tls.enabled (not $own.tlsSecretName) }}
{{- $host := printf "%s-%s" (include "vltava.name" $) $name }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- $metadata }}
spec:
  secretName: {{ $host }}-tls
  issuerRef: {name: {{ $.Values.tls.certManager.issuerName | quote }}, kind: {{ $.Values.tls.certManager.issuerKind }}}
  privateKey: {encoding: PKCS8}
  usages: [digital signature, key encipherment, server auth, client auth]
  dnsNames: [{{ $host }}, {{ $host }}.{{ $.Release.Namespace }}, {{ $host }}.{{ $.Release.Namespace }}.svc, {{ $host }}.{{ include "vltava.domain" $ }}
    {{- if eq $name "apache-connect" }}, "*.{{ $host }}.{{ include "vltava.domain" $ }}"{{ end }}]
{{- end }}
{{- end }}
