{{- with include "vltava.provisioned" . | fromJsonArray }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list $ "-provision") | nindent 2 }}
data:
  documents.json: {{ dict "apiVersion" "v1" "kind" "List" "items" . | toJson | toJson }}
---
{{- end }}
{{- if or .Values.topics .Values.examples.enabled .Values.auth.users .Values.auth.acls }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "vltava.metadata" (list . "-provision") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 1
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "vltava.selector" . | nindent 8 }}
        app.kubernetes.io/component: provision
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "vltava.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: provision
          {{- include "vltava.container" . | nindent 10 }}
          command: [bash, -c]
          args:
            - |
              source /etc/vltava/client.sh
              # The password is the first line of a Secret's value, as for `vltava users set`.
              for name in "${!PASSWORD_@}"; do
                value=${!name%$'\n'}
                value=${value%%$'\r\n'*}
                export "$name=${value%%$'\n'*}"
              done
              # The values come from the cluster's administrator, who may also list a super user.
              retry client apply --add-only --force-adoption {{ if (.Values.provision).rejectRisky }}--reject-risky {{ end }}-f /etc/vltava-provision/documents.json
          env:
            {{- include "vltava.connection" (list . 9094) | nindent 12 }}
            {{- if .Values.auth.enabled }}
            - {name: SASL_MECHANISM, value: PLAIN}
            - {name: SASL_USER, value: admin}
            {{- include "vltava.password" (list "SASL_PASSWORD" .Values.auth.adminSecretName) | nindent 12 }}
            {{- end }}
            {{- range $index, $user := .Values.auth.users }}
            {{- include "vltava.password" (list (printf "PASSWORD_%d" $index) $user.secretName) | nindent 12 }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            {{- include "vltava.mounts" . | nindent 12 }}
            - {name: documents, mountPath: /etc/vltava-provision, readOnly: true}
      volumes:
        {{- include "vltava.clientVolumes" . | nindent 8 }}
        - name: documents
          configMap: {name: {{ include "vltava.name" . }}-provision}
{{- end }}
