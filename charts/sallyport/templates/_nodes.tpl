{{/* The values of node= in an entry of gateway.vips, separated by spaces. */}}
{{- define "sallyport.nodes.terms" -}}
{{- regexFindAll ",node=[^,]*" . -1 | join " " | replace ",node=" "" }}
{{- end }}

{{/* The Nodes and outside gateways that the terms match, separated by spaces. Called with the root and the terms. */}}
{{- define "sallyport.nodes.matching" -}}
{{- $terms := last . | splitList " " }}
{{- $names := list }}
{{- range include "sallyport.outside.names" (first .) | splitList "," }}
  {{- if has . $terms }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- range $node := (lookup "v1" "Node" "" "").items }}
  {{- range $terms }}
    {{- $label := splitList "=" . }}
    {{- if or (eq . $node.metadata.name) (and (contains "=" .) (eq (last $label) (dig "metadata" "labels" (first $label) "=" $node))) }}
      {{- $names = append $names $node.metadata.name }}
    {{- end }}
  {{- end }}
{{- end }}
{{- uniq $names | join " " }}
{{- end }}

{{/* The scheduler does not know node=, so other values must keep gateways on each VIP's nodes. */}}
{{- define "sallyport.validate.nodes" -}}
{{- $gateway := .Values.gateway }}
{{- $outside := include "sallyport.outside.names" . | splitList "," | compact }}
{{- $pods := include "sallyport.gateway.pods" . | int }}
{{- $scheduled := "" }}
{{- $groups := list }}
{{- range $vip := $gateway.vips }}
  {{- $terms := include "sallyport.nodes.terms" $vip | splitList " " | compact }}
  {{- if and $terms (regexMatch ",(routed|cloud)(,|$)" $vip) }}
    {{- fail (printf "gateway.vips: %s: a routed or cloud VIP cannot have node=, because every gateway attracts and relays its packets: leave node= out, or use prefer=" $vip) }}
  {{- end }}
  {{- range $terms }}
    {{- if not (has . $outside) }}{{ $scheduled = $vip }}{{ end }}
    {{- if and $gateway.groupLabel (hasPrefix (print $gateway.groupLabel "=") .) }}{{ $groups = append $groups . | uniq }}{{ end }}
  {{- end }}
{{- end }}
{{- if and (gt (len $groups) 1) (lt $pods (mul 2 (len $groups))) }}
  {{- fail (printf "gateway.groupLabel: %d gateway pods leave one of %d groups without a standby: raise gateway.replicas, or remove gateway.groupLabel and let gateway.nodeSelector match exactly the gateways' nodes" $pods (len $groups)) }}
{{- end }}
{{- if and $scheduled $pods (not $gateway.groupLabel) (not ($gateway.affinity).nodeAffinity) }}
  {{- $selector := $gateway.nodeSelector | default dict }}
  {{- $allowed := 0 }}
  {{- range $node := (lookup "v1" "Node" "" "").items }}
    {{- $fits := 1 }}
    {{- range $key, $value := $selector }}
      {{- if ne (toString $value) (dig "metadata" "labels" $key "=" $node) }}{{ $fits = 0 }}{{ end }}
    {{- end }}
    {{- $allowed = add $allowed $fits }}
  {{- end }}
  {{- if or (gt $allowed $pods) (not (omit $selector "kubernetes.io/os" "kubernetes.io/arch")) }}
    {{- fail (printf "gateway.vips: %s: drains could move all gateways away from the nodes of node=: set gateway.groupLabel, or let gateway.nodeSelector match exactly %d nodes" $scheduled $pods) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* A rollout restarts one gateway at a time, so two nodes must match both a VIP's old and its new node=. Called with the
root, the StatefulSet and the arguments of its pods. */}}
{{- define "sallyport.validate.nodes.running" -}}
{{- $root := first . }}
{{- $was := dict }}
{{- range $arg := last . }}
  {{- if and (hasPrefix "--vip=" $arg) (contains ",node=" $arg) }}
    {{- range trimPrefix "--vip=" $arg | splitList "," | first | splitList "@" | first | include "sallyport.address.expand" | splitList " " }}
      {{- $_ := set $was (include "sallyport.address.split" .) (include "sallyport.nodes.terms" $arg) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $checked := dict }}
{{- range $vip := $root.Values.gateway.vips }}
  {{- $new := include "sallyport.nodes.terms" $vip }}
  {{- range $address := splitList "," $vip | first | splitList "@" | first | include "sallyport.address.expand" | splitList " " }}
    {{- $old := get $was (include "sallyport.address.split" $address) }}
    {{- if and $old $new (not (hasKey $checked (print $old "," $new))) }}
      {{- $_ := set $checked (print $old "," $new) true }}
      {{- $before := include "sallyport.nodes.matching" (list $root $old) | splitList " " | compact }}
      {{- $after := include "sallyport.nodes.matching" (list $root $new) | splitList " " | compact }}
      {{- $both := sub (add (len $before) (len $after)) (concat $before $after | uniq | len) }}
      {{- if not $after }}
        {{- fail (printf "gateway.vips: %s: no Node matches node=, so the VIP would have no holder after the rollout: correct it, or label the nodes first" $vip) }}
      {{- else if lt $both (min 2 (len $before) (len $after)) }}
        {{- include "sallyport.failUnlessStopped" (list (index $ 1) (printf "gateway.vips: %s cannot go from %s to %s in one upgrade, because no gateway could hold it for a part of the rollout: move a label instead, or first upgrade with both the old and the new node=" $address (join ", " $before) (join ", " $after))) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The least number of groups: the different values of gateway.groupLabel that come first in a VIP's node=. */}}
{{- define "sallyport.nodes.groups" -}}
{{- $groups := list }}
{{- range .Values.gateway.vips }}
  {{- $groups = append $groups (regexFind (printf ",node=%s=[^,]*" (regexQuoteMeta $.Values.gateway.groupLabel)) .) }}
{{- end }}
{{- $groups | compact | uniq | len }}
{{- end }}
