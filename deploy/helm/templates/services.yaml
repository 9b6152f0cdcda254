apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  {{- /* The nodes must find each other before any of them is ready. */}}
  publishNotReadyAddresses: true
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
    vltava/node: "true"
  ports:
    - {name: metrics, port: 9644}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: client, port: 9092}
    - {name: internal, port: 9094}
{{- if .Values.console.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . "-console") | nindent 2 }}
spec:
  {{- /* A session exists only on the broker where its user logged in. */}}
  sessionAffinity: ClientIP
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: console, port: 9080}
{{- end }}
{{- if .Values.external.enabled }}
{{- range until (int .Values.brokers.count) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list $ (printf "-external-%d" .)) | nindent 2 }}
  annotations: {{ toJson $.Values.external.annotations }}
spec:
  type: {{ $.Values.external.type }}
  {{- /* A broker may lead some partitions before it is back in the ISR of all others. */}}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "vltava.name" $ }}-broker-{{ . }}
  ports:
    - name: external
      port: 9095
      {{- if eq $.Values.external.type "NodePort" }}
      nodePort: {{ add $.Values.external.firstNodePort . }}
      {{- end }}
{{- end }}
{{- end }}
