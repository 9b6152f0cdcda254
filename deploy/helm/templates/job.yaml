{{- $topics := .Values.topics }}
{{- if .Values.examples.enabled }}{{ $topics = append $topics (dict "name" .Values.examples.topic) }}{{ end }}
{{- if or $topics .Values.auth.users .Values.auth.acls }}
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
              {{- range $topic := $topics }}
              {{- $create := list "topics create --if-not-exists" $topic.name }}
              {{- $alter := list "configs alter --topic" $topic.name }}
              {{- with $topic.partitions }}{{ $create = append $create (printf "--partitions %d" (int .)) }}{{ end }}
              {{- with $topic.replicationFactor }}{{ $create = append $create (printf "--replication-factor %d" (int .)) }}{{ end }}
              {{- range $key, $value := $topic.config }}
                {{- $pair := include "vltava.word" (printf "%s=%s" $key (include "vltava.text" $value)) }}
                {{- $create = append $create (print "--config " $pair) }}
                {{- $alter = append $alter (print "--set " $pair) }}
              {{- end }}
              retry client {{ join " " $create }}
              {{- if $topic.config }}
              retry client {{ join " " $alter }}
              {{- end }}
              {{- end }}
              {{- range $index, $user := .Values.auth.users }}
              retry set_user {{ $user.name }} "$PASSWORD_{{ $index }}"
              {{- end }}
              {{- range $acl := .Values.auth.acls }}
              {{- $words := list "--principal" (include "vltava.word" $acl.principal) "--operation" (join "," $acl.operations) }}
              {{- range $key, $flag := dict "topic" "topic" "group" "group" "transactionalId" "transactional-id" }}
                {{- with get $acl $key }}{{ $words = append $words (printf "--%s=%s" $flag (include "vltava.word" .)) }}{{ end }}
              {{- end }}
              {{- range list "cluster" "prefixed" "deny" }}
                {{- if get $acl . }}{{ $words = append $words (print "--" .) }}{{ end }}
              {{- end }}
              retry client acls add {{ join " " $words }}
              {{- end }}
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
      volumes:
        {{- include "vltava.clientVolumes" . | nindent 8 }}
{{- end }}
