{{/* Refuses an entry of gateway.vips that the other templates could not take apart. A pattern in the schema would
answer a typo with its whole regular expression. */}}
{{- define "sallyport.validate.vips" -}}
{{- $ipv4 := `[0-9]{1,3}(\.[0-9]{1,3}){3}` }}
{{- $ipv6 := `[0-9a-fA-F:]*:[0-9a-fA-F:]*` }}
{{- $address := printf "(%s|%s)" $ipv4 $ipv6 }}
{{- $interface := `(@[^\s/:,@]{1,15})?` }}
{{- $cidr4 := print $ipv4 `/(3[0-2]|[12]?[0-9])` }}
{{- $node := `=[A-Za-z0-9]([\w.-]{0,252}|[\w./-]{0,316}=[\w.-]{0,63})` }}
{{- /* Each option has the pattern of what follows its name, and the form for a message. */}}
{{- $options := dict
  "gateway" (list (print "=" $address) "gateway=ROUTER, with the router's address")
  "via" (list (print "=" $address $interface) "via=ADDR or via=ADDR@INTERFACE")
  "routed" (list "" "routed")
  "cloud" (list "" "cloud")
  "onlink" (list "" "onlink")
  "block" (list (printf `=(%s|%s/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))` $cidr4 $ipv6) "block=CIDR, as in block=198.19.0.0/22")
  "anchor" (list (print "=" $cidr4) "anchor=CIDR, with an IPv4 CIDR")
  "node" (list $node "node=NAME or node=LABEL=VALUE")
  "prefer" (list $node "prefer=NAME or prefer=LABEL=VALUE")
  "pace" (list `=([1-9][0-9]{0,4}|100000)` "pace=RATE, from 1 to 100000")
  "zone" (list `=[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?` "zone=NAME, with the value of the nodes' zone label") }}
{{- range $vip := .Values.gateway.vips }}
  {{- $parts := splitList "," $vip }}
  {{- if regexMatch (printf "^%s/[0-9]+" $address) $vip }}
    {{- fail (printf "gateway.vips: %q: a VIP has no prefix length: remove %s" $vip (regexFind "/[0-9]+" $vip)) }}
  {{- else if not (regexMatch (printf "^%s(-%[1]s)?%s$" $address $interface) (first $parts)) }}
    {{- fail (printf "gateway.vips: %q does not begin with an IP address or a range: write it like 192.0.2.10, 192.0.2.10@eth0 or 192.0.2.10-192.0.2.13" $vip) }}
  {{- end }}
  {{- range $part := rest $parts }}
    {{- $name := splitList "=" $part | first }}
    {{- $option := get $options $name }}
    {{- if not $option }}
      {{- fail (printf "gateway.vips: %q has the unknown option %q: use one of %s, without spaces" $vip $name (keys $options | sortAlpha | join ", ")) }}
    {{- else if not (regexMatch (printf "^%s%s$" $name (first $option)) $part) }}
      {{- fail (printf "gateway.vips: %q has a wrong option %s: write %s" $vip $name (last $option)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* An address as "PREFIX NUMBER", where NUMBER is its last 32 bits. PREFIX is "-" for IPv4, and the first six groups for IPv6. */}}
{{- define "sallyport.address.split" -}}
{{- include "sallyport.address.parse" (list "gateway.vips" .) }}
{{- end }}

{{/* The same for an address of any value. Called with the value's name and the address. */}}
{{- define "sallyport.address.parse" -}}
{{- $address := last . }}
{{- if contains ":" $address }}
{{- $halves := splitList "::" $address }}
{{- $head := splitList ":" (first $halves) | compact }}
{{- $tail := splitList ":" (rest $halves | join ":") | compact }}
{{- $missing := sub 8 (add (len $head) (len $tail)) | int }}
{{- if or (gt (len $halves) 2) (lt $missing 0) (ne (gt $missing 0) (eq (len $halves) 2)) (regexMatch "[^:]{5}|:::|^:[^:]|[^:]:$" $address) }}
{{- fail (printf "%s: %s is not an IPv6 address: give one as in 2001:db8::10" (first $) $address) }}
{{- end }}
{{- $groups := list }}
{{- range concat $head (repeat $missing "0 " | splitList " " | compact) $tail }}
{{- $groups = append $groups (printf "0x%s" . | int64) }}
{{- end }}
{{- range slice $groups 0 6 }}{{ printf "%x:" . }}{{ end }} {{ add (mul (index $groups 6) 65536) (index $groups 7) }}
{{- else }}
{{- $number := 0 }}
{{- range $byte := splitList "." $address }}
{{- if gt (atoi $byte) 255 }}
{{- fail (printf "%s: %s is not an IPv4 address: give one as in 192.0.2.10" (first $) $address) }}
{{- end }}
{{- $number = add (mul $number 256) (atoi $byte) }}
{{- end }}
{{- printf "- %d" $number }}
{{- end }}
{{- end }}

{{/* The addresses of ADDR or FIRST-LAST, separated by spaces. A single address stays as it is written. */}}
{{- define "sallyport.address.expand" -}}
{{- include "sallyport.address.range" (list "gateway.vips" .) }}
{{- end }}

{{/* The same for a range of any value. Called with the value's name and the range. */}}
{{- define "sallyport.address.range" -}}
{{- $value := first . }}
{{- $text := last . }}
{{- $ends := splitList "-" $text }}
{{- $first := include "sallyport.address.parse" (list $value (first $ends)) | splitList " " }}
{{- $last := include "sallyport.address.parse" (list $value (last $ends)) | splitList " " }}
{{- $from := last $first | int64 }}
{{- $count := add1 (sub (last $last | int64) $from) }}
{{- if eq (len $ends) 1 }}
{{- $text }}
{{- else if ne (eq (first $first) "-") (eq (first $last) "-") }}
{{- fail (printf "%s: %s: the range's ends are of two address families: give one range for each" $value $text) }}
{{- else if ne (first $first) (first $last) }}
{{- fail (printf "%s: %s: the range has more than 256 addresses, or its ends differ before the last two groups: give a smaller one, or two" $value $text) }}
{{- else if gt $count 256 }}
{{- fail (printf "%s: %s: the range has more than 256 addresses: give a smaller one" $value $text) }}
{{- else if lt $count 1 }}
{{- fail (printf "%s: %s: the range is reversed: write %s-%s" $value $text (last $ends) (first $ends)) }}
{{- else }}
{{- range $i := until (int $count) }}
{{- $n := add $from $i }}
{{- if $i }} {{ end }}
{{- if eq (first $first) "-" }}
{{- printf "%d.%d.%d.%d" (div $n 16777216) (mod (div $n 65536) 256) (mod (div $n 256) 256) (mod $n 256) }}
{{- else }}
{{- regexReplaceAll "(:0){2,}:([^:]+)$" (printf "%s%x:%x" (first $first) (div $n 65536) (mod $n 65536)) "::$2" }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* All VIPs, with the ranges expanded, separated by spaces. */}}
{{- define "sallyport.vips" -}}
{{- range $i, $vip := .Values.gateway.vips }}
{{- if $i }} {{ end }}
{{- include "sallyport.address.expand" (splitList "," $vip | first | splitList "@" | first) }}
{{- end }}
{{- end }}

{{/* "true" for an address that no host can be reached at. */}}
{{- define "sallyport.address.unusable" -}}
{{- if regexMatch "^((0|127|22[4-9]|2[3-5][0-9]|169\\.254)\\.|[fF][eE][89abAB][0-9a-fA-F]:|[fF][fF][0-9a-fA-F]{2}:|[0:]*:[01]?$)" . }}true{{ end }}
{{- end }}
