{{/*
The sets of listeners, as JSON under `all`. The nodes connect over the first. There are two during a change of the
security protocol. `listeners` is absent after `--reuse-values` from a chart that did not have it.
*/}}
{{- define "vltava.listenerSets" -}}
{{- $values := .Values.listeners | default dict -}}
{{- $sets := list (dict "number" 1 "suffix" "" "offset" 0) (dict "number" 2 "suffix" "2" "offset" 100) -}}
{{- if eq (int $values.set) 2 }}{{ $sets = reverse $sets }}{{ end -}}
{{- $new := set (first $sets) "protocol" (include "vltava.protocol" .) -}}
{{- $old := set (last $sets) "protocol" $values.previousProtocol -}}
{{- $byStep := dict "open" (list $old $new) "switch" (list $new $old) "done" (list $new) -}}
{{- dict "all" (get $byStep ($values.step | default "done")) | toJson -}}
{{- end }}

{{/* Service ports. The argument is a list of the root context and the listeners' names. */}}
{{- define "vltava.servicePorts" -}}
{{- $ports := dict "client" 9092 "controller" 9093 "internal" 9094 -}}
{{- range $set := (include "vltava.listenerSets" (first .) | fromJson).all }}
{{- range rest $ }}
- {name: {{ . }}{{ $set.suffix }}, port: {{ add (get $ports .) $set.offset }}, appProtocol: tcp}
{{- end }}
{{- end }}
{{- if (first .).Values.auth.clientCaSecretName }}
- {name: mtls, port: 9096, appProtocol: tcp}
{{- end }}
{{- end }}

{{/* The variables with which the job and the examples connect. The argument is the root context and a port of set 1. */}}
{{- define "vltava.connection" -}}
{{- $root := first . -}}
{{- $set := first (include "vltava.listenerSets" $root | fromJson).all -}}
- {name: BOOTSTRAP_SERVERS, value: "{{ include "vltava.name" $root }}.{{ include "vltava.domain" $root }}:{{ add (last .) $set.offset }}"}
- {name: SECURITY_PROTOCOL, value: {{ $set.protocol }}}
{{- end }}

{{/* The listeners and the Secrets of the passwords that a node accepts, as JSON. It connects with the first of each. */}}
{{- define "vltava.peering" -}}
{{- $listeners := list -}}
{{- range (include "vltava.listenerSets" . | fromJson).all -}}
  {{- $listeners = append $listeners (printf "%s on set %v" .protocol .number) -}}
{{- end -}}
{{- dict "listeners" $listeners "passwords" (compact (list .Values.auth.adminSecretName .Values.auth.alternateSecretName)) | toJson -}}
{{- end }}
