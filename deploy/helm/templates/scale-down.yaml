{{- /* A lower brokers.count drains the last brokers before the StatefulSet stops them, and unregisters them afterwards. */ -}}
{{- $running := include "vltava.lookup" (list . "apps/v1" "StatefulSet" (print (include "vltava.name" .) "-broker")) | fromJson | dig "spec" "replicas" 0 | int -}}
{{- $ids := untilStep (int .Values.brokers.count) $running 1 | join " " -}}
{{- if $ids }}
{{- range $job, $hook := dict "drain" "pre-upgrade" "unregister" "post-upgrade" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "vltava.metadata" (list $ (print "-" $job)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 1
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "vltava.selector" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $job }}
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "vltava.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ $job }}
          {{- include "vltava.container" $ | nindent 10 }}
          command: [bash, -c]
          args:
            - |
              source /etc/vltava/client.sh
              # The leaving brokers whose state matches a pattern. An earlier attempt may have unregistered some.
              # A list without any broker is an error, because it would skip the drain.
              leaving() {
                client cluster describe --fenced | awk -v ids=" {{ $ids }} " -v state="$1" '
                  $1 ~ /^[0-9]+$/ && $2 ~ /:/ { listed = 1; if (index(ids, " " $1 " ") && $NF ~ state) print $1 }
                  END { exit !listed }'
              }
              {{- if eq $job "unregister" }}
              # Without --wait, Helm starts this job while the pods still run. One that restarted would register again.
              have_stopped() {
                local running
                running=$(leaving 'alive|controller') && [[ -z $running ]]
              }
              retry have_stopped
              {{- end }}
              ids=$(retry leaving .)
              {{- if eq $job "drain" }}
              # A failure keeps all pods.
              if [[ -n $ids ]]; then client cluster drain $ids --keep-voter; fi
              {{- else }}
              # This moves the partitions that were created meanwhile. The other brokers may be restarting.
              if [[ -n $ids ]]; then retry client cluster drain $ids --keep-voter; fi
              for id in $ids; do retry client cluster unregister "$id"; done
              {{- end }}
          env:
            {{- include "vltava.connection" (list $ 9094) | nindent 12 }}
            {{- if $.Values.auth.enabled }}
            - {name: SASL_MECHANISM, value: PLAIN}
            - {name: SASL_USER, value: admin}
            {{- include "vltava.password" (list "SASL_PASSWORD" $.Values.auth.adminSecretName) | nindent 12 }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            {{- include "vltava.mounts" $ | nindent 12 }}
      volumes:
        {{- include "vltava.clientVolumes" $ | nindent 8 }}
{{- end }}
{{- end }}
