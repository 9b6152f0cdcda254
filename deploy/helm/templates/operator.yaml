{{- if (.Values.operator).enabled }}
{{- $v := .Values }}
{{- $own := $v.operator }}
{{- $name := printf "%s-operator" (include "vltava.name" .) }}
{{- $namespace := $own.namespace | default .Release.Namespace }}
{{- $cluster := $own.cluster | default .Release.Name }}
{{- $hasSasl := hasPrefix "SASL" (first (include "vltava.listenerSets" . | fromJson).all).protocol }}
{{- $selector := set (include "vltava.selector" . | fromYaml) "app.kubernetes.io/component" "operator" }}

{{- if eq $v.auth.enabled (empty $own.passwordSecretName) }}
  {{- fail "set both or neither of auth.enabled and operator.passwordSecretName, a Secret with the key `password`" }}
{{- end }}
{{- range $v.auth.users }}
  {{- if eq .name "operator" }}{{ fail "the chart creates the user operator: remove it from auth.users" }}{{ end }}
{{- end }}

{{- $plurals := list "kafkatopics" "kafkausers" }}
{{- $arguments := list (print "--namespace=" $namespace) (print "--cluster=" $cluster) (print "--lease=" $name) "--metrics-listener=:9644" }}
{{- if $own.deleteTopics }}{{ $arguments = append $arguments "--delete-topics" }}{{ end }}
{{- with $own.clientsCaSecretName }}{{ $arguments = append $arguments (print "--clients-ca=" .) }}{{ end }}
{{- $revocations := include "vltava.metadata" (list . "-revocations") | fromYaml }}
{{- if $v.auth.clientCaSecretName }}
  {{- $arguments = append $arguments (printf "--revocations-secret=%s/%s" .Release.Namespace $revocations.name) }}
{{- end }}
{{- with $own.secretPrefix }}{{ $arguments = append $arguments (print "--secret-prefix=" .) }}{{ end }}
{{- if $v.auth.enabled }}
  {{- /* The nodes authenticate as admin, and each service as the user with its name. */}}
  {{- range concat (list "admin" "operator") (include "vltava.workers" . | fromJson | keys | sortAlpha) }}
    {{- $arguments = append $arguments (print "--reserved-user=" .) }}
  {{- end }}
{{- end }}

{{- $login := dict }}
{{- $connectCa := "" }}
{{- if $own.connect }}
  {{- $service := ternary "connect" "apache-connect" (eq $own.connect "connect") }}
  {{- $worker := get (include "vltava.workers" . | fromJson) $service }}
  {{- if not $worker }}{{ fail (printf "operator.connect needs %s.enabled=true" $own.connect) }}{{ end }}
  {{- $host := printf "%s-%s" (include "vltava.name" .) $service }}
  {{- $plurals = append $plurals "kafkaconnectors" }}
  {{- $arguments = append $arguments (printf "--connect-url=%s://%s.%s:8083" (ternary "https" "http" $v.tls.enabled) $host (include "vltava.domain" .)) }}
  {{- with $own.connectCluster }}{{ $arguments = append $arguments (print "--connect-cluster=" .) }}{{ end }}
  {{- if $v.tls.enabled }}
    {{- $connectCa = $worker.tlsSecretName | default (print $host "-tls") }}
    {{- $arguments = append $arguments "--connect-ca-file=/etc/vltava-https/ca.crt" }}
  {{- end }}
  {{- if and $hasSasl (eq $service "connect") }}
    {{- $login = dict "name" "operator" "secretName" $own.passwordSecretName }}
  {{- else if $hasSasl }}
    {{- /* The JVM that runs the plug-ins must not get the password of the user `operator`. */}}
    {{- if not $worker.logins }}{{ fail "operator.connect=apacheConnect needs apacheConnect.restUsers; the operator uses the first" }}{{ end }}
    {{- $login = first $worker.logins }}
  {{- end }}
  {{- with $login }}{{ $arguments = concat $arguments (list (print "--connect-user=" .name) "--connect-password-env=CONNECT_PASSWORD") }}{{ end }}
{{- end }}
{{- $arguments = concat $arguments ($own.extraArgs | default list) }}

{{- $metadata := include "vltava.metadata" (list . "-operator") | fromYaml }}
{{- $watched := set (deepCopy $metadata) "namespace" $namespace }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $watched }}
rules:
  - {apiGroups: [kafka.strimzi.io], resources: {{ toJson $plurals }}, verbs: [list, watch]}
  - {apiGroups: [kafka.strimzi.io], resources: [{{ join "/status, " $plurals }}/status], verbs: [patch]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, create, update]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $name }}], verbs: [get, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $watched }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- if $v.auth.clientCaSecretName }}
---
{{- /* The operator fills it, and the brokers mount it. Like the volumes, it outlives the release. */}}
apiVersion: v1
kind: Secret
metadata: {{ set (deepCopy $revocations) "annotations" (dict "helm.sh/resource-policy" "keep") | toJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $revocations }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $revocations.name }}], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $revocations }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $revocations.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{ toJson $metadata }}
spec:
  replicas: {{ ternary $own.replicas 1 (hasKey $own "replicas") }}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (deepCopy $selector) ($v.podLabels | default dict) | toJson }}
      annotations: {{ toJson $v.podAnnotations }}
    spec:
      {{- set (include "vltava.pod" . | fromYaml) "automountServiceAccountToken" true | toYaml | nindent 6 }}
      serviceAccountName: {{ $name }}
      {{- if $hasSasl }}
      initContainers:
        - name: user
          {{- include "vltava.container" . | nindent 10 }}
          command: [bash, -c]
          args:
            - |
              source /etc/vltava/client.sh
              retry set_user operator "$OWN_PASSWORD"
              retry client acls add --principal=User:operator --role=operator
              rm /run/vltava/client.properties
          env:
            {{- include "vltava.connection" (list . 9094) | nindent 12 }}
            - {name: SASL_MECHANISM, value: PLAIN}
            - {name: SASL_USER, value: admin}
            {{- include "vltava.password" (list "SASL_PASSWORD" $v.auth.adminSecretName) | nindent 12 }}
            {{- include "vltava.password" (list "OWN_PASSWORD" $own.passwordSecretName) | nindent 12 }}
          resources: {{ toJson ($own.resources | default dict) }}
          volumeMounts:
            {{- include "vltava.mounts" . | nindent 12 }}
      {{- end }}
      containers:
        - name: operator
          {{- include "vltava.container" . | nindent 10 }}
          command: [bash, /etc/vltava/operator.sh]
          args: {{ toJson $arguments }}
          ports:
            - {name: metrics, containerPort: 9644}
          livenessProbe: {httpGet: {path: /live, port: metrics}, timeoutSeconds: 10, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /ready, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
          env:
            {{- include "vltava.connection" (list . 9092) | nindent 12 }}
            {{- if $hasSasl }}
            - {name: SASL_MECHANISM, value: SCRAM-SHA-512}
            - {name: SASL_USER, value: operator}
            {{- include "vltava.password" (list "SASL_PASSWORD" $own.passwordSecretName) | nindent 12 }}
            {{- end }}
            {{- with $login }}
            {{- include "vltava.password" (list "CONNECT_PASSWORD" .secretName) | nindent 12 }}
            {{- end }}
          resources: {{ toJson ($own.resources | default dict) }}
          volumeMounts:
            {{- include "vltava.mounts" . | nindent 12 }}
            {{- if $connectCa }}
            - {name: https, mountPath: /etc/vltava-https, readOnly: true}
            {{- end }}
      volumes:
        {{- include "vltava.clientVolumes" . | nindent 8 }}
        {{- with $connectCa }}
        - name: https
          secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
{{- if $v.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{ set (deepCopy $metadata) "labels" (merge (deepCopy $metadata.labels) ($v.serviceMonitor.labels | default dict)) | toJson }}
spec:
  selector:
    matchLabels: {{ toJson $selector }}
  podMetricsEndpoints:
    - {port: metrics, path: /metrics, interval: {{ $v.serviceMonitor.interval }}}
{{- end }}
{{- end }}
