{{- if .Values.tls.certManager.issuerName }}
{{- $name := include "vltava.name" . }}
{{- $names := list (printf "*.%s" (include "vltava.podDomain" .)) (printf "%s.%s" $name (include "vltava.domain" .)) }}
{{- $names = concat $names (list $name (printf "%s.%s" $name .Release.Namespace) (printf "%s.%s.svc" $name .Release.Namespace)) }}
{{- if .Values.console.enabled }}{{ $names = concat $names (include "vltava.consoleNames" . | splitList ",") }}{{ end }}
{{- $addresses := list }}
{{- range .Values.external.hosts }}
  {{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
spec:
  secretName: {{ include "vltava.tlsSecret" . }}
  issuerRef: {name: {{ .Values.tls.certManager.issuerName | quote }}, kind: {{ .Values.tls.certManager.issuerKind }}}
  privateKey: {encoding: PKCS8}
  # A node raises certificate-expiring 30 days before the end, which is when cert-manager would renew by default.
  renewBefore: 840h
  usages: [digital signature, key encipherment, server auth, client auth]
  dnsNames: {{ uniq $names | toJson }}
  {{- with $addresses }}
  ipAddresses: {{ uniq . | toJson }}
  {{- end }}
{{- end }}
