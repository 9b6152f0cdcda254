{{- /* The rules between values that values.schema.json cannot express. This file renders nothing. */ -}}
{{- $v := .Values -}}
{{- $name := include "vltava.name" . -}}
{{- $brokers := int $v.brokers.count -}}
{{- $controllers := int $v.controllers.count -}}

{{- if or (gt (len $name) 41) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) -}}
  {{- fail (printf "the release name gives the prefix %s: it must start with a letter, and have no dots and at most 41 characters" $name) -}}
{{- end -}}
{{- if and (eq $v.mode "combined") (lt $brokers $controllers) -}}
  {{- fail "brokers.count must be at least controllers.count in combined mode" -}}
{{- end -}}
{{- if and (eq $controllers 1) (or (gt $brokers 1) (eq $v.mode "separate")) -}}
  {{- fail "controllers.count may be 1 only for a single combined node: after the loss of its volume, the only controller would start a new cluster under the brokers" -}}
{{- end -}}

{{- if and (or ($v.store).endpoint ($v.store).region ($v.store).secretName) (not ($v.store).url) -}}
  {{- fail "the other values of store need store.url" -}}
{{- end -}}
{{- if and ($v.store).restore (not (and $v.clusterId ($v.store).url)) -}}
  {{- fail "store.restore needs store.url and a new clusterId; `vltava kafka-storage random-uuid` prints one" -}}
{{- end -}}

{{- range $role, $set := include "vltava.sets" . | fromYaml -}}
  {{- /* All nodes share the key, but only brokers use that much. */ -}}
  {{- $budget := max 0x10000000 (ternary (get $v.config "vltava.memory.bytes" | int64) 0 (eq $role "broker")) -}}
  {{- with ((get $v $set.values).resources.limits).memory -}}
    {{- if lt (include "vltava.bytes" . | int64) $budget -}}
      {{- fail (printf "%s.resources.limits.memory is %v, but a node may use %dMi (vltava.memory.bytes, at least 256Mi): raise the limit, best to twice that" $set.values . (div $budget 0x100000)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $label, $_ := pick ($v.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" "vltava/node" -}}
  {{- fail (printf "podLabels has %s, by which the chart selects its pods: remove it" $label) -}}
{{- end -}}

{{- $installed := (include "vltava.lookup" (list . "v1" "ConfigMap" $name) | fromJson).data -}}
{{- if and $installed (ne $installed.voters (include "vltava.voters" .)) -}}
  {{- fail (printf "mode, controllers.count and clusterDomain cannot change after the installation; the voters are %s" $installed.voters) -}}
{{- end -}}
{{- if and $installed (ne $installed.clusterId (include "vltava.clusterId" .)) -}}
  {{- fail (printf "clusterId cannot change after the installation; it is %s" $installed.clusterId) -}}
{{- end -}}

{{- $running := include "vltava.lookup" (list . "apps/v1" "StatefulSet" (print $name "-broker")) | fromJson | dig "spec" "replicas" 0 | int -}}
{{- $minimums := pick $v.config "min.insync.replicas" "transaction.state.log.min.isr" -}}
{{- if and $installed (gt $running 0) (lt $running 3) (ge $brokers 3) (lt (len $minimums) 2) (contains "\nmin.insync.replicas=1\n" (get ($installed | default dict) "server.properties")) -}}
  {{- fail "a third broker raises the minimum ISR to 2, so the existing topics would reject writes during a restart. Set min.insync.replicas and transaction.state.log.min.isr to 1 under config until all topics have three replicas. Then remove both, and run `vltava configs alter --broker-defaults --set min.insync.replicas=2`, because the cluster has stored its first value" -}}
{{- end -}}

{{- $own := include "vltava.ownKeys" . | fromYaml -}}
{{- $perPod := list "node.id" "broker.id" "process.roles" "listeners" "advertised.listeners" "log.dir" "metadata.log.dir" "controller.quorum.bootstrap.servers" -}}
{{- range $key, $value := $v.config -}}
  {{- if or (hasKey $own $key) (has $key $perPod) -}}
    {{- fail (printf "config.%s is set by the chart: remove it" $key) -}}
  {{- end -}}
  {{- if and (or (hasSuffix "replication.factor" $key) (eq $key "min.insync.replicas")) (gt (int $value) $brokers) -}}
    {{- fail (printf "config.%s is more than brokers.count" $key) -}}
  {{- end -}}
  {{- if and (regexMatch `(^|\.)ssl\.` $key) (not $v.tls.enabled) -}}
    {{- fail (printf "config.%s has no effect without tls.enabled" $key) -}}
  {{- end -}}
  {{- if and (regexMatch `(^|\.)sasl\.` $key) (not $v.auth.enabled) -}}
    {{- fail (printf "config.%s has no effect without auth.enabled" $key) -}}
  {{- end -}}
  {{- if and (eq $key "super.users") (not (regexMatch "(^|;) *User:admin *(;|$)" (toString $value))) -}}
    {{- fail "config.super.users must include User:admin, which the nodes authenticate as" -}}
  {{- end -}}
{{- end -}}

{{- if and $v.tls.enabled (eq (empty $v.tls.secretName) (empty $v.tls.certManager.issuerName)) -}}
  {{- fail "tls.enabled needs exactly one of tls.secretName and tls.certManager.issuerName" -}}
{{- end -}}
{{- if and (not $v.tls.enabled) (or $v.tls.secretName $v.tls.certManager.issuerName) -}}
  {{- fail "tls.secretName and tls.certManager.issuerName need tls.enabled=true" -}}
{{- end -}}

{{- if and $v.auth.enabled (not $v.auth.adminSecretName) -}}
  {{- fail "auth.enabled needs auth.adminSecretName, a Secret with the key `password`" -}}
{{- end -}}
{{- if and (not $v.auth.enabled) (or $v.auth.adminSecretName $v.auth.alternateSecretName $v.auth.users $v.auth.acls) -}}
  {{- fail "auth.adminSecretName, auth.alternateSecretName, auth.users and auth.acls need auth.enabled=true" -}}
{{- end -}}
{{- if and $v.auth.clientCaSecretName (not (and $v.auth.enabled $v.tls.enabled)) -}}
  {{- fail "auth.clientCaSecretName needs auth.enabled=true and tls.enabled=true" -}}
{{- end -}}
{{- if and $v.auth.enabled (not $v.tls.enabled) (not $v.auth.allowPlaintext) -}}
  {{- fail "without tls.enabled, the nodes would send the super user's password unencrypted: set tls, or set auth.allowPlaintext=true if a service mesh encrypts the traffic" -}}
{{- end -}}
{{- range $index, $acl := $v.auth.acls -}}
  {{- if not (or $acl.topic $acl.group $acl.transactionalId $acl.cluster) -}}
    {{- fail (printf "auth.acls[%d] needs a topic, a group, a transactionalId or cluster=true" $index) -}}
  {{- end -}}
{{- end -}}
{{- $users := list -}}
{{- range $v.auth.users }}{{ $users = append $users .name }}{{ end -}}
{{- if and $v.examples.enabled $v.auth.enabled (not (has $v.examples.user $users)) -}}
  {{- fail "examples.user must be one of auth.users" -}}
{{- end -}}

{{- range $index, $topic := $v.topics -}}
  {{- if gt (int $topic.replicationFactor) $brokers -}}
    {{- fail (printf "topics[%d].replicationFactor is more than brokers.count" $index) -}}
  {{- end -}}
{{- end -}}

{{- range (include "vltava.listenerSets" . | fromJson).all -}}
  {{- if not .protocol -}}
    {{- fail "listeners.step needs listeners.previousProtocol, the security protocol that the cluster has had so far" -}}
  {{- end -}}
  {{- $hasSasl := hasPrefix "SASL" .protocol -}}
  {{- if or (and $hasSasl (not $v.auth.enabled)) (and (hasSuffix "SSL" .protocol) (not $v.tls.enabled)) -}}
    {{- fail (printf "listeners.previousProtocol=%s needs its tls and auth values. To turn them off, take the steps in reverse order" .protocol) -}}
  {{- end -}}
  {{- if and (eq .protocol "SSL") $v.auth.enabled (not (hasKey $v.config "super.users")) -}}
    {{- range $key, $value := $v.config -}}
      {{- if and (hasSuffix "ssl.client.auth" $key) (ne (toString $value) "none") -}}
        {{- fail (printf "with config.%s, the principals of the previous listeners come from certificates and have no ACLs yet. Until listeners.step=done, list those of the nodes and clients in config.super.users" $key) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- if and $v.external.enabled $v.auth.enabled (not $hasSasl) (not $v.external.allowUnauthenticated) -}}
    {{- fail "the previous listeners have no authentication: set external.enabled after listeners.step=done, or set external.allowUnauthenticated=true" -}}
  {{- end -}}
  {{- if and .offset $v.external.enabled (eq $v.external.type "NodePort") (or (gt $brokers 100) (gt (add $v.external.firstNodePort .offset $brokers) 32768)) -}}
    {{- fail "listener set 2 needs a node port for each broker from external.firstNodePort + 100, below 32768, and at most 100 brokers" -}}
  {{- end -}}
{{- end -}}

{{- if $v.external.enabled -}}
  {{- if not (or $v.auth.enabled $v.external.allowUnauthenticated) -}}
    {{- fail "external.enabled needs auth.enabled=true, or external.allowUnauthenticated=true for an open cluster" -}}
  {{- end -}}
  {{- if and (or $v.external.hosts (eq $v.external.type "LoadBalancer") $v.tls.certManager.issuerName) (ne (len $v.external.hosts) $brokers) -}}
    {{- fail (printf "external.hosts needs one host for each of the %d brokers" $brokers) -}}
  {{- end -}}
  {{- if and (eq $v.external.type "NodePort") (gt (add $v.external.firstNodePort $brokers) 32768) -}}
    {{- fail "external.firstNodePort leaves too few ports below 32768 for brokers.count" -}}
  {{- end -}}
{{- end -}}
