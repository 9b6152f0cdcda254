{{/* The pod template of a job of scale-down.yaml. The argument is a list of the root context and the script's argument. */}}
{{- define "vltava.scaleDownPod" -}}
{{- $root := first . -}}
{{- $job := last . -}}
{{- $name := include "vltava.name" $root -}}
template:
  metadata:
    labels:
      {{- include "vltava.selector" $root | nindent 6 }}
      app.kubernetes.io/component: {{ $job }}
      {{- with $root.Values.podLabels }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
  spec:
    {{- include "vltava.pod" $root | nindent 4 }}
    restartPolicy: Never
    {{- /* The shell ignores SIGTERM, and a job must not work beside the one that replaces it. */}}
    terminationGracePeriodSeconds: 1
    containers:
      - name: {{ $job }}
        {{- include "vltava.container" $root | nindent 8 }}
        {{- /* The script is part of the job, because the ConfigMap may be of another revision. */}}
        command: [bash, -c]
        args:
          - |
            {{- $root.Files.Get "files/jobs/scale-down.sh" | trim | nindent 12 }}
          - scale-down
          - {{ $job }}
        env:
          - {name: BROKER_COUNT, value: {{ quote (int $root.Values.brokers.count) }}}
          - {name: POD_PREFIX, value: {{ $name }}-broker-}
          - {name: POD_DOMAIN, value: {{ include "vltava.podDomain" $root | quote }}}
          - {name: THROTTLE, value: {{ get $root.Values.config "vltava.balancer.bytes.per.second" | default "50MiB" | include "vltava.text" | quote }}}
          - {name: UNFINISHED, valueFrom: {configMapKeyRef: {name: {{ $name }}-leaving, key: ids, optional: true}}}
          {{- include "vltava.connection" (list $root 9094) | nindent 10 }}
          {{- if $root.Values.auth.enabled }}
          - {name: SASL_MECHANISM, value: PLAIN}
          - {name: SASL_USER, value: admin}
          {{- include "vltava.password" (list "SASL_PASSWORD" $root.Values.auth.adminSecretName) | nindent 10 }}
          {{- end }}
        resources:
          requests: {cpu: 10m, memory: 32Mi}
          limits: {memory: 512Mi}
        volumeMounts:
          {{- include "vltava.mounts" $root | nindent 10 }}
    volumes:
      {{- include "vltava.clientVolumes" $root | nindent 6 }}
{{- end }}
