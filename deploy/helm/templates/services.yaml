apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: nodes
spec:
  {{- with $.Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  clusterIP: None
  {{- /* The nodes must find each other before any of them is ready. */}}
  publishNotReadyAddresses: true
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
    vltava/node: "true"
  ports:
    - {name: metrics, port: 9644}
    {{- /* A service mesh protects only the ports that are declared here. */}}
    {{- include "vltava.servicePorts" (list . "client" "controller" "internal") | trim | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
spec:
  {{- with $.Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    {{- include "vltava.servicePorts" (list . "client" "internal") | trim | nindent 4 }}
{{- if .Values.console.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . "-console") | nindent 2 }}
spec:
  {{- with $.Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- /* A session exists only on the broker where its user logged in. */}}
  sessionAffinity: ClientIP
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: console, port: 9080}
{{- end }}
{{- if .Values.external.enabled }}
{{- range $ordinal := until (int .Values.brokers.count) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list $ (printf "-external-%d" .)) | nindent 2 }}
  annotations: {{ toJson $.Values.external.annotations }}
spec:
  {{- with $.Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  type: {{ $.Values.external.type }}
  {{- /* A broker may lead some partitions before it is back in the ISR of all others. */}}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "vltava.name" $ }}-broker-{{ . }}
  ports:
    {{- range (include "vltava.listenerSets" $ | fromJson).all }}
    - name: external{{ .suffix }}
      port: {{ add 9095 .offset }}
      {{- if eq $.Values.external.type "NodePort" }}
      nodePort: {{ add $.Values.external.firstNodePort .offset $ordinal }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
