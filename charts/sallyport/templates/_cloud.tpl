{{/* Rewrites the values that cloud.provider implies, once, for sallyport.platform. --reuse-values omits the table. */}}
{{- define "sallyport.cloud.fill" -}}
{{- $cloud := .Values.cloud | default dict }}
{{- $_ := set .Values "cloud" $cloud }}
{{- $vips := list }}
{{- range $vip := .Values.gateway.vips }}
{{- $options := splitList "," $vip }}
{{- if and (or (and $cloud.provider (not (has "routed" $options))) (contains ",anchor=" $vip)) (not (has "cloud" $options)) }}
{{- $vip = print $vip ",cloud" }}
{{- end }}
{{- $vips = append $vips $vip }}
{{- end }}
{{- $_ := set .Values.gateway "vips" $vips }}
{{- if and $cloud.provider (eq .Values.gateway.timing "default") }}
{{- $_ := set .Values.gateway "timing" "cloud" }}
{{- end }}
{{- end }}

{{/* The entries of gateway.vips that are in a cloud, separated by spaces. */}}
{{- define "sallyport.cloud.vips" -}}
{{- $all := list }}
{{- range .Values.gateway.vips }}
{{- if has "cloud" (splitList "," .) }}
{{- $all = append $all . }}
{{- end }}
{{- end }}
{{- join " " $all }}
{{- end }}

{{/* The value of --mover, or nothing. */}}
{{- define "sallyport.cloud.mover" -}}
{{- with .Values.cloud }}
{{- if has .provider (list "aws" "hetzner") }}
{{- printf "sallyport-cloud %s --resolv-conf=/etc/sallyport/node/resolv.conf%s" .provider (ternary " --skip-firewall-check" "" (eq (toString .skipFirewallCheck) "true")) }}
{{- else if .command }}
{{- join " " .command }}
{{- end }}
{{- end }}
{{- end }}

{{- define "sallyport.cloud.initContainer" -}}
- name: copy-mover
  image: {{ quote .Values.cloud.image }}
  command: [cp, -R, /mover/., /copy]
  resources:
    requests: {cpu: 10m, memory: 16Mi}
  {{- include "sallyport.securityContext" list | nindent 2 }}
  volumeMounts:
    - {name: mover, mountPath: /copy}
{{- end }}

{{- define "sallyport.cloud.mounts" -}}
# The cluster's DNS may have run on the node whose failure calls for the move.
- {name: node-dns, mountPath: /etc/sallyport/node/resolv.conf, readOnly: true}
{{- if .Values.cloud.image }}
- {name: mover, mountPath: /mover, readOnly: true}
{{- end }}
{{- end }}

{{- define "sallyport.cloud.volumes" -}}
- name: node-dns
  hostPath: {path: /etc/resolv.conf, type: File}
{{- if .Values.cloud.image }}
- name: mover
  emptyDir: {}
{{- end }}
{{- end }}

{{- define "sallyport.validate.cloud" -}}
{{- $cloud := .Values.cloud }}
{{- $provider := $cloud.provider | default "" }}
{{- $vips := include "sallyport.cloud.vips" . | splitList " " | compact }}
{{- if and $provider (not $vips) }}
{{- fail "cloud.provider: all VIPs are routed, so the cloud has none to deliver: remove ,routed from a VIP" }}
{{- end }}
{{- range $vip := $vips }}
{{- $anchored := contains ",anchor=" $vip }}
{{- $address := splitList "," $vip | first | splitList "@" | first }}
{{- if and (contains ":" $address) (or $anchored (eq $provider "aws")) }}
{{- fail (printf "gateway.vips: %s: anchors and Elastic IPs are IPv4 only: remove the anchor, or on AWS the VIP" $vip) }}
{{- else if and $anchored (contains "-" $address) }}
{{- fail (printf "gateway.vips: %s: a range cannot have anchor=, because each VIP needs its own anchor: list the VIPs one by one" $vip) }}
{{- else if and (eq $provider "aws") (not $anchored) }}
{{- fail (printf "gateway.vips: %s: AWS maps an Elastic IP to a private address: add the CIDR of the gateways' anchors, as in %s,anchor=10.1.255.0/24" $address $address) }}
{{- else if and $anchored (has $provider (list "hetzner" "gcp")) }}
{{- fail (printf "gateway.vips: %s: the provider %s routes the address without NAT: remove anchor=" $address $provider) }}
{{- end }}
{{- end }}
{{- if ne (eq $provider "command") (not (empty $cloud.command)) }}
{{- fail "cloud.command: it belongs to cloud.provider=command: give both, or neither" }}
{{- end }}
{{- if regexMatch "\\s" (join "" ($cloud.command | default list)) }}
{{- fail "cloud.command: an argument contains white space: give each word as its own entry, and other text in cloud.env" }}
{{- end }}
{{- if and $cloud.image (not $cloud.command) }}
{{- fail "cloud.command: cloud.image is set, but no program of it is run: set cloud.provider=command and cloud.command={/mover/run}" }}
{{- end }}
{{- if and (not (include "sallyport.cloud.mover" .)) (or $cloud.secret $cloud.env $cloud.serviceAccountAnnotations) }}
{{- fail "cloud.provider: credentials or variables are given, but no mover would use them: choose aws, hetzner or command" }}
{{- end }}
{{- if and (eq $provider "hetzner") (not $cloud.secret) (include "sallyport.gateway.pods" . | int) }}
{{- fail "cloud.secret: Hetzner's mover needs an API token: name a Secret with the key HCLOUD_TOKEN" }}
{{- end }}
{{- range $name, $_ := $cloud.env }}
{{- if regexMatch "^SALLYPORT_|(TOKEN|PASSWORD|SECRET|SECRET_ACCESS_KEY)$" $name }}
{{- fail (printf "cloud.env: %s is a credential or a setting of the gateway: put credentials into cloud.secret, and flags into gateway.extraArgs" $name) }}
{{- end }}
{{- end }}
{{- if and (eq $provider "gcp") (not $cloud.healthPort) }}
{{- fail "cloud.healthPort: Google's load balancer finds the holder by a health check: give its TCP port, such as 7967" }}
{{- end }}
{{- if and $cloud.healthPort (or (not (include "sallyport.segment.port" .)) (eq (int $cloud.healthPort) (int .Values.names.port))) }}
{{- fail "cloud.healthPort: it needs a routed or cloud VIP, and another port than names.port: set cloud.provider, or choose another port" }}
{{- end }}
{{- end }}
