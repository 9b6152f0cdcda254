{{- /* Rejects an upgrade whose pods could not work with the installed ones, or that Kubernetes would apply only in part. */ -}}
{{- $name := include "vltava.name" . -}}
{{- $new := include "vltava.peering" . | fromJson -}}
{{- $uses := first $new.listeners -}}
{{- $then := "Wait until each step has reached all pods; see docs/how-to/kubernetes.md" -}}
{{- $passwordsInUse := list -}}
{{- $pods := include "vltava.installedPods" . | fromJson -}}

{{- /* Each side must accept what the other one connects with. A single node has no other side. */ -}}
{{- if gt (int .Values.controllers.count) 1 -}}
{{- range $pod, $old := $pods -}}
  {{- $used := first $old.listeners -}}
  {{- if and (not (has $uses $old.listeners)) (eq (len $old.listeners) 1) -}}
    {{- $step := printf "listeners.step=open,listeners.set=%d,listeners.previousProtocol=%s" (ternary 2 1 (hasSuffix "1" $used)) (first (splitList " " $used)) -}}
    {{- fail (printf "a step is skipped: %s accepts only %s, and new pods would connect with %s. To add TLS or authentication, first upgrade with %s. %s" $pod $used $uses $step $then) -}}
  {{- else if not (has $uses $old.listeners) -}}
    {{- fail (printf "%s accepts %s, and new pods would connect with %s. Finish that change first, up to listeners.step=done. %s" $pod (join " and " $old.listeners) $uses $then) -}}
  {{- else if not (has $used $new.listeners) -}}
    {{- fail (printf "a step is skipped: %s connects with %s, which new pods would not accept. First upgrade with listeners.step=switch, or with listeners.step=open to go back. %s" $pod $used $then) -}}
  {{- end -}}
  {{- if and (hasPrefix "SASL" $uses) (not (has (first $new.passwords) $old.passwords)) -}}
    {{- fail (printf "a step is skipped: %s does not accept the new password. First upgrade with auth.adminSecretName=%s,auth.alternateSecretName=%s. %s" $pod (first $old.passwords) (first $new.passwords) $then) -}}
  {{- else if and (hasPrefix "SASL" $used) (not (has (first $old.passwords) $new.passwords)) -}}
    {{- fail (printf "a step is skipped: %s still connects with the old password. First upgrade with auth.adminSecretName=%s,auth.alternateSecretName=%s. %s" $pod (first $new.passwords) (first $old.passwords) $then) -}}
  {{- end -}}
  {{- $passwordsInUse = concat $passwordsInUse $old.passwords -}}
{{- end -}}
{{- end -}}

{{- range $role, $set := include "vltava.sets" . | fromYaml -}}
  {{- with (include "vltava.lookup" (list $ "apps/v1" "StatefulSet" (printf "%s-%s" $name $role)) | fromJson).spec -}}
    {{- $claim := (first .volumeClaimTemplates).spec -}}
    {{- $orphan := printf "run `kubectl delete statefulset %s-%s --cascade=orphan`, and upgrade again; see docs/how-to/kubernetes.md" $name $role -}}
    {{- if ne (include "vltava.bytes" $claim.resources.requests.storage) (include "vltava.bytes" (get $.Values $set.values).volumeSize) -}}
      {{- fail (printf "%s.volumeSize is %s, and a StatefulSet cannot change it. Enlarge each claim, %s" $set.values $claim.resources.requests.storage $orphan) -}}
    {{- else if ne ($claim.storageClassName | default "") $.Values.storageClass -}}
      {{- fail (printf "a StatefulSet cannot change storageClass. To change it for new claims, %s" $orphan) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* A rollout goes from the last pod to the first, and stops each without looking at those before it. */ -}}
{{- if ne (toString .Values.updateStrategy) "OnDelete" -}}
{{- range $role, $set := include "vltava.sets" . | fromYaml -}}
  {{- $revision := include "vltava.node" (list $ $role) | fromYaml | dig "metadata" "annotations" "vltava/revision" "" -}}
  {{- $down := "" -}}
  {{- range until (int $set.count) -}}
    {{- $id := printf "pod/%s-%s-%d" $name $role . -}}
    {{- $pod := get $pods $id | default dict -}}
    {{- if not $pod.isReady -}}
      {{- $down = $id -}}
    {{- else if and $down (ne $pod.revision $revision) -}}
      {{- fail (printf "%s is not ready, and this upgrade would also stop %s. Wait until it is ready. If it needs the new values, upgrade with updateStrategy=OnDelete and delete it; see docs/how-to/kubernetes.md" $down $id) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- /* A Service changes at once, but a pod advertises its old port until the rollout reaches it. */ -}}
{{- $external := .Values.external -}}
{{- $service := (include "vltava.lookup" (list . "v1" "Service" (print $name "-external-0")) | fromJson).spec -}}
{{- if and $external.enabled $service $pods -}}
  {{- $port := first $service.ports -}}
  {{- $firstNodePort := sub $port.nodePort (sub $port.port 9095) -}}
  {{- if or (ne $service.type $external.type) (and (eq $external.type "NodePort") (ne $firstNodePort (int64 $external.firstNodePort))) -}}
    {{- fail (printf "a change of external.type or external.firstNodePort can disconnect outside clients until all brokers have restarted. To accept that, first run `kubectl delete service %s-external-0`" $name) -}}
  {{- end -}}
{{- end -}}

{{- /* A Secret remembers a digest of each password, which shows the next upgrade whether one was edited in place. */ -}}
{{- $digests := dict -}}
{{- range $secret := $new.passwords -}}
  {{- with include "vltava.lookup" (list $ "v1" "Secret" $secret) | fromJson | dig "data" "password" "" -}}
    {{- $digest := print (include "vltava.clusterId" $) (b64dec . | trimSuffix "\n") | sha256sum | b64enc -}}
    {{- $known := include "vltava.lookup" (list $ "v1" "Secret" (print $name "-digests")) | fromJson | dig "data" $secret $digest -}}
    {{- if and (has $secret $passwordsInUse) (ne $known $digest) -}}
      {{- fail (printf "the password in the Secret %s was edited, so a new pod could not join. Restore it, and rotate it with auth.alternateSecretName. If all pods already have the new one, delete the Secret %s-digests" $secret $name) -}}
    {{- end -}}
    {{- $_ := set $digests $secret $digest -}}
  {{- end -}}
{{- end -}}
{{- with $digests }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "vltava.metadata" (list $ "-digests") | nindent 2 }}
data: {{ toJson . }}
{{- end }}
