{{- /*
A lower brokers.count drains the last brokers before the StatefulSet stops them, and unregisters them afterwards.

A rollback runs the hooks that were rendered with the earlier revision. So each revision has the jobs, and they ask the
cluster which brokers leave. The ConfigMap NAME-leaving exists while a scale-down is unfinished, so that the next upgrade
or rollback completes or cancels it.

Argo CD, `helm template` and `--no-hooks` run no such hook. For them, an ordinary Job fails if a removed broker has replicas.
*/ -}}
{{- $name := include "vltava.name" . -}}
{{- $count := int .Values.brokers.count -}}
{{- $running := include "vltava.lookup" (list . "apps/v1" "StatefulSet" (print $name "-broker")) | fromJson | dig "spec" "replicas" 0 | int -}}
{{- $installed := include "vltava.lookup" (list . "v1" "ConfigMap" $name) | fromJson | dig "data" "brokers" 0 | int -}}
{{- if and (eq $running 0) (gt $installed $count) -}}
  {{- fail (printf "brokers that do not run cannot be drained: first upgrade with brokers.count=%d, and then lower it" $installed) -}}
{{- end -}}
{{- $unfinished := include "vltava.lookup" (list . "v1" "ConfigMap" (print $name "-leaving")) | fromJson | dig "data" "ids" "" -}}
{{- $ids := concat (splitList " " $unfinished) (untilStep $count (int (max $running $installed)) 1 | toStrings) | compact | uniq | join " " -}}
{{- $events := ternary (list "upgrade" "rollback") (list "rollback") (and (gt $running 0) (ne $ids "")) -}}

{{- /* Without access to Kubernetes, even a list is empty. The output of `helm template` is applied without regard to hooks. */ -}}
{{- $hasAccess := or $running (include "vltava.lookup" (list . "apps/v1" "StatefulSet" "") | fromJson) -}}
{{- if and $hasAccess (gt (int .Values.controllers.count) 1) }}
{{- if has "upgrade" $events }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list . "-leaving") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  ids: {{ quote $ids }}
{{- end }}
---
{{- /* Helm replaces the ConfigMap with this one after the last job has succeeded, and then deletes it. */}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list . "-leaving") | nindent 2 }}
  annotations:
    helm.sh/hook: post-{{ join ",post-" $events }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- range $job, $phase := dict "drain" "pre-" "unregister" "post-" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "vltava.metadata" (list $ (print "-" $job)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $phase }}{{ join (print "," $phase) $events }}
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- /* A second pod would start a cancelled drain again. */}}
  backoffLimit: {{ ternary 0 1 (eq $job "drain") }}
  ttlSecondsAfterFinished: 3600
  {{- include "vltava.scaleDownPod" (list $ $job) | nindent 2 }}
{{- end }}
{{- end }}

{{- if and (gt (int .Values.controllers.count) 1) (or (not $hasAccess) (has "upgrade" $events)) }}
{{- $pod := include "vltava.scaleDownPod" (list . "verify") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job cannot be changed, so each pod template gets its own. */}}
  {{- include "vltava.metadata" (list . (print "-verify-" (sha256sum $pod | trunc 8))) | nindent 2 }}
  {{- /* A finished Job never runs again. So it must be gone when the count returns to an earlier value, also without pruning. */}}
  annotations:
    argocd.argoproj.io/hook: PostSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  {{- /* Each attempt waits five minutes for a cluster that is starting. */}}
  backoffLimit: 3
  ttlSecondsAfterFinished: 3600
  {{- $pod | nindent 2 }}
{{- end }}
