{{/* Outside gateways run on hosts that have no Node. They are the first of gateway.replicas, and pods are the rest. */}}

{{/* Their names, separated by commas. */}}
{{- define "sallyport.outside.names" -}}
{{- $names := list }}
{{- range .Values.gateway.outside }}
{{- $names = append $names (splitList "=" . | first) }}
{{- end }}
{{- uniq $names | join "," }}
{{- end }}

{{/* A host's --node-ip: its first IPv4 address, or else its first address. Called with the root and the name. */}}
{{- define "sallyport.outside.address" -}}
{{- $found := "" }}
{{- range (first .).Values.gateway.outside }}
{{- if and (hasPrefix (print (last $) "=") .) (or (not $found) (and (contains ":" $found) (not (contains ":" .)))) }}
{{- $found = splitList "=" . | last }}
{{- end }}
{{- end }}
{{- $found }}
{{- end }}

{{/* The number of gateway pods. */}}
{{- define "sallyport.gateway.pods" -}}
{{- sub (max (int .Values.gateway.replicas) (int .Values.gateway.previousReplicas)) (include "sallyport.outside.names" . | splitList "," | compact | len) }}
{{- end }}

{{/* The value of --join. */}}
{{- define "sallyport.join" -}}
{{- $all := list }}
{{- range include "sallyport.outside.names" . | splitList "," | compact }}
{{- $all = append $all (include "sallyport.outside.address" (list $ .)) }}
{{- end }}
{{- if include "sallyport.gateway.pods" . | int }}
{{- $all = append $all (printf "kube:%s/sallyport.dev/gateways=%s" .Release.Namespace (include "sallyport.fullname" .)) }}
{{- end }}
{{- join "," $all }}
{{- end }}

{{/* A host's /etc/sallyport/env: the arguments of a gateway pod, with the package's paths. Called with the root and the name. */}}
{{- define "sallyport.outside.env" -}}
{{- $root := first . }}
{{- $flags := dict }}
{{- range include "sallyport.gateway.args" $root | fromYamlArray }}
{{- $parts := append (regexSplit "=" (trimPrefix "--" .) 2) "true" }}
{{- $flag := first $parts }}
{{- $value := index $parts 1 }}
{{- if and (hasKey $flags $flag) (has $flag (list "vip" "join" "vote-only" "internal-cidr" "pod-pool" "names-server")) }}
{{- $value = print (get $flags $flag) "," $value }}
{{- end }}
{{- $_ := set $flags $flag $value }}
{{- end }}
{{- $flags = merge (dict
  "node-name" (last .)
  "node-ip" (include "sallyport.outside.address" .)
  "kubeconfig" "/etc/sallyport/kubeconfig"
  "gossip-key-file" "/etc/sallyport/key"
  "http" (print ":" (int $root.Values.gateway.httpPort))
  "http-token-file" "/etc/sallyport/http-token") $flags }}
{{- if $flags.mover }}
{{- $_ := set $flags "mover" (replace "/etc/sallyport/node/" "/etc/" $flags.mover) }}
{{- end -}}
# Made from the values of the Helm release {{ $root.Release.Name }}. Change those, and copy this file again.
{{- range $flag, $value := $flags }}
SALLYPORT_{{ upper $flag | replace "-" "_" }}={{ quote $value }}
{{- end }}
{{- range $name, $value := $root.Values.cloud.env }}
{{ $name }}={{ quote $value }}
{{- end }}
{{- end }}

{{/* The settings that cannot change while outside gateways run. The agents' DaemonSet records them. */}}
{{- define "sallyport.outside.record" -}}
{{- $v := .Values }}
{{- dict "voters" (include "sallyport.members" (list . $v.gateway.replicas)) "values" (dict
  "gossip.port" (int $v.gossip.port | toString)
  "replication.port" (int $v.replication.port | toString)
  "tunnel.port" (int $v.tunnel.port | toString)
  "tunnel.vni" (int $v.tunnel.vni | toString)
  "kernel.markMask" $v.kernel.markMask) | toJson }}
{{- end }}

{{- define "sallyport.validate.outside" -}}
{{- if gt (len .Values.gateway.outside) 64 }}
{{- fail "gateway.outside: it has too many entries: give at most 64" }}
{{- end }}
{{- $taken := dict }}
{{- range include "sallyport.vips" . | splitList " " }}
{{- $_ := set $taken (include "sallyport.address.split" .) "a VIP" }}
{{- end }}
{{- range $entry := .Values.gateway.outside }}
{{- if not (regexMatch "^[A-Za-z0-9][-A-Za-z0-9.]{0,62}=(((0|[1-9][0-9]{0,2})\\.){3}(0|[1-9][0-9]{0,2})|[0-9a-fA-F]*:[0-9a-fA-F:]+)$" $entry) }}
{{- fail (printf "gateway.outside: %.100q: give NAME=ADDRESS, such as gw1=198.51.100.3" $entry) }}
{{- end }}
{{- $address := splitList "=" $entry | last }}
{{- $key := include "sallyport.address.parse" (list "gateway.outside" $address) }}
{{- if or (include "sallyport.address.unusable" $address) (hasPrefix "0:0:0:0:0:" $key) }}
{{- fail (printf "gateway.outside: %s: give a unicast address at which the nodes reach the host" $entry) }}
{{- end }}
{{- with get $taken $key }}
{{- fail (printf "gateway.outside: %s has the same address as %s: give the host's own address" $entry .) }}
{{- end }}
{{- $_ := set $taken $key $entry }}
{{- if hasPrefix (printf "%s-gateway-" (include "sallyport.fullname" $)) $entry }}
{{- fail (printf "gateway.outside: %s: the gateway pods have such names: choose another name" $entry) }}
{{- end }}
{{- end }}
{{- $pods := include "sallyport.gateway.pods" . | int }}
{{- if lt $pods 0 }}
{{- fail (printf "gateway.outside: it has more hosts than the %d of gateway.replicas: set that to the number of all gateways" (int .Values.gateway.replicas)) }}
{{- end }}
{{- if not .Values.http.tokenSecret }}
{{- fail "gateway.outside: the hosts serve their status to the nodes, which needs a token: set http.tokenSecret, as in docs/networks/outside.md" }}
{{- end }}
{{- if and (not $pods) (include "sallyport.bgp.enabled" .) }}
{{- fail "gateway.bgp: all gateways are in gateway.outside, so no pod would run the speaker: remove gateway.bgp, and run a BGP speaker on each host" }}
{{- end }}
{{- end }}

{{/* Helm cannot stop a gateway on a host. Beside other voters, that gateway could hold the same VIP. Called with the root,
the running DaemonSet and the running StatefulSet. */}}
{{- define "sallyport.validate.outside.running" -}}
{{- $root := index . 0 }}
{{- $name := include "sallyport.fullname" $root }}
{{- $before := dig "metadata" "annotations" "sallyport.dev/outside" "{}" (index . 1) | fromJson }}
{{- $stop := list }}
{{- if $before }}
{{- $stop = list "systemctl disable --now sallyport-gateway on each host" (printf "kubectl -n %s annotate daemonset %s-agent sallyport.dev/outside-" $root.Release.Namespace $name) }}
{{- end }}
{{- if gt (dig "spec" "replicas" 0 (index . 2) | int) 0 }}
{{- $pod := toJson (index . 2).spec.template.spec }}
{{- if or $root.Values.gateway.outside (contains "--outside-gateways=" $pod) }}
{{- $_ := set $before "voters" (regexFind "--members=[^\"]+" $pod | trimPrefix "--members=") }}
{{- $stop = append $stop (printf "kubectl -n %s delete statefulset %s-gateway --cascade=foreground" $root.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- if $before }}
{{- $now := include "sallyport.outside.record" $root | fromJson }}
{{- $previous := include "sallyport.members" (list $root $root.Values.gateway.previousReplicas) }}
{{- if not (has (splitList "," $before.voters | sortAlpha) (list (splitList "," $now.voters | sortAlpha) (splitList "," $previous | sortAlpha))) }}
{{- fail (printf "gateway.outside: the voters %s cannot become %s while gateways run, because two quorums could form. Stop all first: %s" $before.voters $now.voters (join ", then " $stop)) }}
{{- end }}
{{- range $value, $old := $before.values }}
{{- if ne $old (get $now.values $value) }}
{{- fail (printf "%s: %s cannot become %s while outside gateways run. Stop all first: %s" $value $old (get $now.values $value) (join ", then " $stop)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
