{{- if .Values.examples.enabled }}
{{- $topic := .Values.examples.topic }}
{{- $commands := dict
  "producer" (printf "while sleep 1; do date; done | client produce %s" $topic)
  "consumer" (printf "client consume %s --group %s --follow" $topic $topic) }}
{{- range $role, $command := $commands }}
{{- $selector := set (include "vltava.selector" $ | fromYaml) "app.kubernetes.io/component" (print "example-" $role) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "vltava.metadata" (list $ (print "-example-" $role)) | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge dict $selector ($.Values.podLabels | default dict) | toJson }}
    spec:
      {{- include "vltava.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: 2
      containers:
        - name: {{ $role }}
          {{- include "vltava.container" $ | nindent 10 }}
          command: [bash, -c]
          args:
            - |
              source /etc/vltava/client.sh
              retry client topics offsets {{ $topic }}
              {{ $command }}
          env:
            {{- include "vltava.connection" (list $ 9092) | nindent 12 }}
            {{- range $.Values.auth.users }}
            {{- if eq .name $.Values.examples.user }}
            - {name: SASL_MECHANISM, value: SCRAM-SHA-512}
            - {name: SASL_USER, value: {{ .name | quote }}}
            {{- include "vltava.password" (list "SASL_PASSWORD" .secretName) | nindent 12 }}
            {{- end }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            {{- include "vltava.mounts" $ | nindent 12 }}
      volumes:
        {{- include "vltava.clientVolumes" $ | nindent 8 }}
{{- end }}
{{- end }}
