{{/* The pod template of a StatefulSet. The argument is the root context with the additional key `role`. */}}
{{- define "vltava.nodeTemplate" -}}
{{- $role := .role }}
{{- $set := get (include "vltava.sets" $ | fromYaml) $role }}
{{- $isBroker := eq $role "broker" }}
{{- $hasRack := and $isBroker $.Values.rack.enabled }}
{{- $hasMutualTls := and $isBroker $.Values.auth.clientCaSecretName }}
{{- $own := get $.Values $set.values }}
{{- $selector := set (include "vltava.selector" $ | fromYaml) "app.kubernetes.io/component" $role }}
{{- $listenerSets := (include "vltava.listenerSets" $ | fromJson).all }}
{{- $files := dict "server.properties" (include "vltava.serverProperties" $) "start.sh" ($.Files.Get "files/start.sh") }}
{{- if $hasRack }}{{ $_ := set $files "rack.sh" ($.Files.Get "files/rack.sh") }}{{ end }}
metadata:
  labels:
    {{- toYaml $selector | nindent 4 }}
    vltava/node: "true"
  annotations:
    vltava/peering: {{ include "vltava.peering" $ | quote }}
    {{- /* The files are part of the pod, so no upgrade or rollback changes them under it. */}}
    {{- range $file, $text := $files }}
    vltava/{{ $file }}: {{ toJson $text }}
    {{- end }}
    {{- with $.Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- include "vltava.pod" $ | nindent 2 }}
  terminationGracePeriodSeconds: {{ $.Values.terminationGracePeriodSeconds }}
  {{- with $.Values.affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  {{- /* Anti-affinity could only prefer other hosts, or else leave pods without one in a small cluster. */}}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      {{- /* Racks or the user's affinity already place the pods, and two strict rules can leave a pod without a host. */}}
      whenUnsatisfiable: {{ if or $.Values.rack.enabled $.Values.affinity }}ScheduleAnyway{{ else }}DoNotSchedule{{ end }}
      nodeTaintsPolicy: Honor
      labelSelector: {matchLabels: {{ toJson $selector }}}
    {{- if $.Values.rack.enabled }}
    - maxSkew: 1
      topologyKey: {{ $.Values.rack.nodeLabel }}
      whenUnsatisfiable: DoNotSchedule
      labelSelector: {matchLabels: {{ toJson $selector }}}
    {{- end }}
  {{- with include "vltava.account" $ | default (ternary (include "vltava.name" $) "" $hasRack) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- if $hasRack }}
  initContainers:
    - name: rack
      {{- include "vltava.container" $ | nindent 6 }}
      command: [bash, /etc/vltava/rack.sh]
      env:
        - {name: NODE_LABEL, value: {{ $.Values.rack.nodeLabel | quote }}}
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
      resources: {{ toJson $own.resources }}
      volumeMounts:
        {{- include "vltava.mounts" $ | nindent 8 }}
        - {name: api, mountPath: /etc/vltava-api, readOnly: true}
  {{- end }}
  containers:
    - name: vltava
      {{- include "vltava.container" $ | nindent 6 }}
      command: [bash, /etc/vltava/start.sh]
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_DOMAIN, value: {{ include "vltava.podDomain" $ | quote }}}
        - {name: CLUSTER_ID, value: {{ include "vltava.clusterId" $ | quote }}}
        - {name: FIRST_NODE_ID, value: {{ quote $set.firstNodeId }}}
        - {name: CONTROLLER_PODS, value: {{ quote $set.controllerPods }}}
        - {name: IS_BROKER, value: {{ quote $isBroker }}}
        - {name: LISTENER_SETS, value: "{{ range $listenerSets }}{{ .number }} {{ end }}"}
        {{- if and $isBroker $.Values.console.enabled }}
        - {name: KAFKA_VLTAVA_CONSOLE_LISTENER, value: "{{ ternary "https" "http" $.Values.tls.enabled }}://:9080"}
        {{- end }}
        {{- if and $isBroker $.Values.external.enabled }}
        {{- $addresses := list }}
        {{- range until (int $set.count) }}
          {{- $host := "$(HOST_IP)" }}
          {{- if $.Values.external.hosts }}{{ $host = index $.Values.external.hosts . }}{{ end }}
          {{- $port := ternary (add $.Values.external.firstNodePort .) 9095 (eq $.Values.external.type "NodePort") }}
          {{- $addresses = append $addresses (printf "%s:%d" $host $port) }}
        {{- end }}
        - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        - {name: EXTERNAL_ADDRESSES, value: {{ join " " $addresses | quote }}}
        {{- end }}
        {{- if $.Values.auth.enabled }}
        {{- include "vltava.password" (list "ADMIN_PASSWORD" $.Values.auth.adminSecretName) | nindent 8 }}
        {{- end }}
        {{- if ($.Values.store).restore }}
        - {name: RESTORE_URL, value: {{ quote $.Values.store.url }}}
        - {name: ACCEPT_LOSS, value: "{{ if $.Values.store.acceptLoss }}true{{ end }}"}
        {{- end }}
        {{- with ($.Values.store).secretName }}
        {{- if not (hasPrefix "gs:" $.Values.store.url) }}
        - {name: KAFKA_VLTAVA_STORE_ACCESS_KEY_ID, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: accessKeyId}}}
        {{- end }}
        - {name: KAFKA_VLTAVA_STORE_SECRET_ACCESS_KEY, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: secretAccessKey}}}
        {{- end }}
        {{- with $.Values.auth.alternateSecretName }}
        {{- include "vltava.password" (list "ALTERNATE_PASSWORD" .) | nindent 8 }}
        {{- end }}
      ports:
        - {name: metrics, containerPort: 9644}
        {{- if and $isBroker $.Values.console.enabled }}
        - {name: console, containerPort: 9080}
        {{- end }}
        {{- if $hasMutualTls }}
        - {name: mtls, containerPort: 9096}
        {{- end }}
        {{- range $listenerSets }}
        {{- if $set.controllerPods }}
        - {name: controller{{ .suffix }}, containerPort: {{ add 9093 .offset }}}
        {{- end }}
        {{- if $isBroker }}
        - {name: client{{ .suffix }}, containerPort: {{ add 9092 .offset }}}
        - {name: internal{{ .suffix }}, containerPort: {{ add 9094 .offset }}}
        {{- if $.Values.external.enabled }}
        - {name: external{{ .suffix }}, containerPort: {{ add 9095 .offset }}}
        {{- end }}
        {{- end }}
        {{- end }}
      livenessProbe:
        httpGet: {path: /live, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 10
        failureThreshold: 6
      readinessProbe:
        httpGet: {path: "/ready?in-sync", port: metrics}
        periodSeconds: 2
        timeoutSeconds: 5
      resources: {{ toJson $own.resources }}
      volumeMounts:
        {{- include "vltava.mounts" $ | nindent 8 }}
        - {name: data, mountPath: /var/lib/kafka/data}
        {{- if $hasMutualTls }}
        - {name: clients-ca, mountPath: /etc/vltava-clients-ca, readOnly: true}
        - {name: revocations, mountPath: /etc/vltava-revocations, readOnly: true}
        {{- end }}
  volumes:
    {{- include "vltava.volumes" $ | nindent 4 }}
    - name: files
      downwardAPI:
        items:
          {{- range $file, $_ := $files }}
          - {path: {{ $file }}, fieldRef: {fieldPath: "metadata.annotations['vltava/{{ $file }}']"}}
          {{- end }}
    {{- if $.Values.tls.enabled }}
    - name: tls
      secret: {secretName: {{ include "vltava.tlsSecret" $ | quote }}}
    {{- end }}
    {{- if $hasMutualTls }}
    - name: clients-ca
      secret: {secretName: {{ quote $.Values.auth.clientCaSecretName }}, items: [{key: ca.crt, path: ca.crt}]}
    - name: revocations
      secret: {secretName: {{ include "vltava.name" $ }}-revocations, optional: true}
    {{- end }}
    {{- if $hasRack }}
    - name: api
      projected:
        sources:
          - serviceAccountToken: {path: token, expirationSeconds: 600}
          - configMap: {name: kube-root-ca.crt}
    {{- end }}
{{- end }}

{{/* The same with a digest of itself in an annotation. The argument is a list of the root context and the role. */}}
{{- define "vltava.node" -}}
{{- $root := first . -}}
{{- $context := dict "Values" $root.Values "Release" $root.Release "Chart" $root.Chart "Files" $root.Files "role" (last .) -}}
{{- $template := include "vltava.nodeTemplate" $context | fromYaml -}}
{{- with $template.Error }}{{ fail . }}{{ end -}}
{{- include "vltava.extend" (list $root $template (pick $root.Values "extraEnv" "extraVolumes" "extraVolumeMounts")) -}}
{{- $_ := set $template.metadata.annotations "vltava/revision" (toJson $template | sha256sum) -}}
{{- toYaml $template -}}
{{- end }}
