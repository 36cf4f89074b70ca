{{/* The programs reject these blocks too, but only once the rollout has stopped some agents. */}}
{{- define "sallyport.validate.blocks" -}}
{{- $taken := dict }}
{{- range include "sallyport.vips" . | splitList " " | compact }}
{{- $_ := set $taken (include "sallyport.address.bits" (list "gateway.vips" .)) . }}
{{- end }}
{{- range $vip := .Values.gateway.vips }}
{{- $block := include "sallyport.block" $vip }}
{{- if and (regexMatch ",(onlink|pace=)" $vip) (or (not $block) (contains ",routed" $vip)) }}
{{- fail (printf "gateway.vips: %s: onlink and pace= need a block whose VIP is not routed: leave them out" $vip) }}
{{- end }}
{{- if $block }}
{{- $bits := include "sallyport.address.bits" (list "gateway.vips" (dir $block)) }}
{{- $prefix := trunc (base $block | atoi | add1 | int) $bits }}
{{- if contains ",cloud" $vip }}
{{- fail (printf "gateway.vips: %s: a cloud VIP cannot carry a block, because a mover moves one address: give each egress IP as a VIP" $vip) }}
{{- else if or (regexMatch "^[^@,]*-" $vip) (ne (regexMatch "^[^,]*:" $vip) (contains ":" $block)) }}
{{- fail (printf "gateway.vips: %s: one VIP of the block's address family must carry it: correct the address" $vip) }}
{{- else if gt (sub (len $bits) (len $prefix)) 12 }}
{{- fail (printf "gateway.vips: block=%s has more than 4096 addresses: give a /%d or a smaller part of it" $block (sub (len $bits) 13)) }}
{{- else if contains "1" (trimPrefix $prefix $bits) }}
{{- fail (printf "gateway.vips: block=%s has bits set after its prefix length: give the first address of the CIDR" $block) }}
{{- end }}
{{- range $other, $text := $taken }}
{{- if or (hasPrefix $prefix $other) (hasPrefix $other $prefix) }}
{{- fail (printf "gateway.vips: block=%s overlaps %s: keep each block clear of the VIPs and of the other blocks" $block $text) }}
{{- end }}
{{- end }}
{{- $_ := set $taken $prefix $block }}
{{- end }}
{{- end }}
{{- end }}

{{/* The block of an entry of gateway.vips, or nothing. */}}
{{- define "sallyport.block" -}}
{{- regexFind ",block=[^,]*" . | trimPrefix ",block=" }}
{{- end }}

{{/* BIRD's routes for the blocks of one family's routed VIPs, or nothing. Called with gateway.vips and "ipv4" or "ipv6". */}}
{{- define "sallyport.bgp.blocks" -}}
{{- $family := last . }}
{{- $routes := list }}
{{- range first . }}
{{- $block := include "sallyport.block" . }}
{{- if and $block (contains ",routed" .) (eq (contains ":" $block) (eq $family "ipv6")) }}
{{- $routes = append $routes (printf "route %s recursive %s;" $block (regexFind "^[^@,]*" .)) }}
{{- end }}
{{- end }}
{{- if $routes }}

# A block's route follows the route to its VIP. BIRD accepts no local next hop, so a blackhole stands for the VIP on its holder.
{{ $family }} table carriers_{{ $family }};
protocol pipe {
  table master{{ trimPrefix "ipv" $family }}; peer table carriers_{{ $family }}; import none;
  export filter { if proto = "blocks_{{ $family }}" then reject; if source = RTS_DEVICE then dest = RTD_BLACKHOLE; accept; };
}
protocol static blocks_{{ $family }} { {{ $family }}; igp table carriers_{{ $family }}; {{ join " " $routes }} }
{{- end }}
{{- end }}
