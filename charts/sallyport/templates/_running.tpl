{{/* What cannot change while gateways run: they are restarted one by one, and one that is
not heard by the others is never ready, so that the next is not restarted. */}}
{{- define "sallyport.validate.running" -}}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace (printf "%s-agent" (include "sallyport.fullname" .)) }}
{{- range dig "spec" "template" "spec" "containers" list $agents }}
{{- if eq .name "agent" }}
{{- include "sallyport.validate.image" (list $ .) }}
{{- end }}
{{- if and (has "--cni-gate=true" .args) (not $.Values.agent.cni.confDir) }}
{{- fail "agent.cni: without confDir and binDir the agents leave the CNI plugin on the nodes, and selected pods then cannot start. First upgrade with agent.cni.enabled=false alone, until all agents have restarted" }}
{{- end }}
{{- end }}

{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-gateway" (include "sallyport.fullname" .)) }}
{{- if gt (dig "spec" "replicas" 0 $set | int) 0 }}
{{- $stop := printf "kubectl -n %s delete statefulset %s --cascade=foreground, and upgrade again; nothing leaves by a VIP meanwhile" .Release.Namespace $set.metadata.name }}
{{- include "sallyport.validate.voters" (list . $set $stop) }}

{{- $pod := $set.spec.template.spec }}
{{- $args := list }}
{{- range $pod.containers }}
{{- $args = concat $args (.args | default list) }}
{{- end }}
{{- range $value, $flag := dict "gossip.port" "--gossip-port=" "replication.port" "--flows-port=" "tunnel.port" "--tunnel-port=" "tunnel.vni" "--tunnel-vni=" "tunnel.device" "--tunnel-device=" "kernel.markMask" "--mark-mask=" "kernel.tableBase" "--table-base=" "kernel.rulePriority" "--rule-priority=" }}
{{- $path := splitList "." $value }}
{{- $new := index $.Values (first $path) (last $path) }}
{{- if not (kindIs "string" $new) }}
{{- $new = int $new }}
{{- end }}
{{- range $args }}
{{- if and (hasPrefix $flag .) (ne . (print $flag $new)) }}
{{- include "sallyport.failUnlessStopped" (list $set (printf "%s: %s cannot become %v while gateways run: agents and gateways with different values cannot work together. Stop all first: %s" $value (trimPrefix $flag .) $new $stop)) }}
{{- end }}
{{- end }}
{{- end }}

{{- if include "sallyport.segment.port" . }}
{{- range $arg := $args }}
{{- if and (hasPrefix "--segment-port=" $arg) (ne $arg (print "--segment-port=" (include "sallyport.segment.port" $))) }}
{{- include "sallyport.failUnlessStopped" (list $set (printf "gateway.segmentPort: %s cannot change while gateways run: gateways with different values cannot relay to each other. Stop all first: %s" (trimPrefix "--segment-port=" $arg) $stop)) }}
{{- end }}
{{- end }}
{{- end }}

{{- $was := dict }}
{{- range $arg := $args }}
{{- if hasPrefix "--vip=" $arg }}
{{- range trimPrefix "--vip=" $arg | splitList "," | first | splitList "@" | first | include "sallyport.address.expand" | splitList " " }}
{{- $_ := set $was (include "sallyport.address.split" .) (regexMatch ",(routed|cloud)(,|$)" $arg) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $vip := .Values.gateway.vips }}
{{- range splitList "," $vip | first | splitList "@" | first | include "sallyport.address.expand" | splitList " " }}
{{- $key := include "sallyport.address.split" . }}
{{- if and (hasKey $was $key) (ne (get $was $key) (regexMatch ",(routed|cloud)(,|$)" $vip)) }}
{{- include "sallyport.failUnlessStopped" (list $set (printf "gateway.vips: %s cannot change between ARP and routed while gateways run: old and new gateways would expect it on different interfaces. Stop all first: %s" . $stop)) }}
{{- end }}
{{- end }}
{{- end }}

{{- include "sallyport.validate.nodes.running" (list . $set $args) }}

{{- $old := "" }}
{{- range $pod.volumes }}
{{- if eq .name "gossip" }}
{{- $old = dig "secret" "secretName" "" . }}
{{- end }}
{{- end }}
{{- $oldKey := "key" }}
{{- range $args }}
{{- if hasPrefix "--gossip-key-file=" . }}
{{- $oldKey = base . }}
{{- end }}
{{- end }}
{{- $new := include "sallyport.gossipSecret" . }}
{{- $newKey := include "sallyport.gossipKey" . }}
{{- if and $old (ne (printf "%s/%s" $old $oldKey) (printf "%s/%s" $new $newKey)) }}
{{- $had := include "sallyport.keys" (list .Release.Namespace $old $oldKey) | splitList "\n" }}
{{- $has := include "sallyport.keys" (list .Release.Namespace $new $newKey) | splitList "\n" }}
{{- if not (and (has (first $had) $has) (has (first $has) $had)) }}
{{- include "sallyport.failUnlessStopped" (list $set (printf "gossip.existingSecret: %s of Secret %s cannot become %s of Secret %s while gateways run: each Secret must contain the other's first key. Copy the lines of the old Secret into the new one, and rotate the key afterwards, as the chart's README describes. Or stop all first: %s" $oldKey $old $newKey $new $stop)) }}
{{- end }}
{{- end }}
{{- end }}
{{- include "sallyport.validate.outside.running" (list . $agents $set) }}
{{- end }}

{{/* Fails unless the StatefulSet has pods and none of them runs, as after an install with a wrong value. It reads the pods
only for an upgrade that would otherwise fail, so no upgrade needs a further permission. Called with the StatefulSet and the message. */}}
{{- define "sallyport.failUnlessStopped" -}}
{{- $set := first . }}
{{- $statuses := list }}
{{- if not (dig "status" "readyReplicas" 0 $set) }}
  {{- range (lookup "v1" "Pod" $set.metadata.namespace "").items }}
    {{- if regexMatch (printf "^%s-[0-9]+$" $set.metadata.name) .metadata.name }}
      {{- $statuses = append $statuses (dig "status" "containerStatuses" list .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if or (not $statuses) (contains `"state":{"running":` (toJson $statuses)) }}{{ fail (last .) }}{{ end }}
{{- end }}

{{/* The lines of a key file, without # comments and byte order marks. Called with namespace, Secret and its key. */}}
{{- define "sallyport.keys" -}}
{{- $secret := lookup "v1" "Secret" (index . 0) (index . 1) }}
{{- $text := regexReplaceAll "(?m)^\\s*#+([ \\t].*|\\r)?$" (dig "data" (index . 2) "" $secret | b64dec | replace "\ufeff" "") "" }}
{{- regexReplaceAll "\\s*\n\\s*" (trim $text) "\n" }}
{{- end }}

{{/* An annotation for a StatefulSet or DaemonSet that lacks pods. After the API server has rejected its pods, a controller
waits up to 17 minutes between attempts, unless the object changes. Called with the root, the kind and the name. */}}
{{- define "sallyport.retry" -}}
{{- $root := first . }}
{{- $set := lookup "apps/v1" (index . 1) $root.Release.Namespace (last .) }}
{{- $status := $set.status | default dict }}
{{- $wanted := $status.desiredNumberScheduled | default (dig "spec" "replicas" 0 $set) | int }}
{{- if and $status.observedGeneration (lt ($status.currentNumberScheduled | default $status.replicas | int) $wanted) -}}
sallyport.dev/retry: {{ quote $root.Release.Revision }}
{{- end }}
{{- end }}

{{/* The first of the earlier Helm revisions that the gateways have not rolled to, or nothing. Without --wait, Helm records them as
successful, and `status` must not advise a rollback to one. Called with the root and the StatefulSet's name. */}}
{{- define "sallyport.stoppedSince" -}}
{{- $root := first . }}
{{- $set := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (last .) }}
{{- if lt (dig "status" "updatedReplicas" 0 $set | int) (dig "status" "replicas" 0 $set | int) }}
{{- dig "metadata" "annotations" "sallyport.dev/stopped-since" (sub $root.Release.Revision 1) $set }}
{{- end }}
{{- end }}
