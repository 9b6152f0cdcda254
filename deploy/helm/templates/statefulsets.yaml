{{- range $role, $set := include "vltava.sets" . | fromYaml }}
{{- $own := get $.Values $set.values }}
{{- $selector := set (include "vltava.selector" $ | fromYaml) "app.kubernetes.io/component" $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "vltava.metadata" (list $ (printf "-%s" $role)) | nindent 2 }}
spec:
  serviceName: {{ include "vltava.name" $ }}-nodes
  replicas: {{ $set.count }}
  {{- /* No pod becomes ready before the quorum has formed. Updates still replace one pod at a time. */}}
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ $.Values.updateStrategy | default "RollingUpdate" }}}
  minReadySeconds: {{ ternary $.Values.minReadySeconds 30 (hasKey $.Values "minReadySeconds") }}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    {{- include "vltava.node" (list $ $role) | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $own.volumeSize }}}
{{- if $.Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "vltava.metadata" (list $ (printf "-%s" $role)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
{{- end }}
