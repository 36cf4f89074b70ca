{{/* A tenant's addresses as a JSON list of CIDRs. Called with the value's name and the tenant. */}}
{{- define "sallyport.tenant.cidrs" -}}
{{- $value := first . }}
{{- $cidrs := list }}
{{- $address := `((0|[1-9][0-9]{0,2})(\.(0|[1-9][0-9]{0,2})){3}|[0-9a-fA-F:]*:[0-9a-fA-F:]*)` }}
{{- range (last .).vips }}
  {{- if not (regexMatch (printf "^%s(-%[1]s|/(0|[1-9][0-9]{0,2}))?$" $address) .) }}
    {{- fail (printf "%s: %q is no address, range or CIDR: write it like 192.0.2.10, 192.0.2.10-192.0.2.13 or 198.19.0.16/28" $value .) }}
  {{- else if contains "/" . }}
    {{- $cidrs = append $cidrs . }}
  {{- else }}
    {{- range include "sallyport.address.range" (list $value .) | splitList " " }}
      {{- $cidrs = append $cidrs (print . (ternary "/128" "/32" (contains ":" .))) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- toJson $cidrs }}
{{- end }}

{{/* Refuses an address, a route or an edited namespace with two owners. */}}
{{- define "sallyport.validate.tenants" -}}
{{- if and .Values.tenants (not (include "sallyport.policies" .)) }}
  {{- fail "tenants: only admission policies can protect a VIP: set admissionPolicies=true, or remove the tenants" }}
{{- end }}
{{- $owners := dict }}
{{- $wide := dict }}
{{- $named := dict }}
{{- $served := list }}
{{- range include "sallyport.vips" . | splitList " " | compact }}
  {{- $served = append $served (include "sallyport.address.bits" (list "gateway.vips" .)) }}
{{- end }}
{{- range .Values.gateway.vips }}
  {{- with include "sallyport.block" . }}
    {{- $served = append $served (include "sallyport.address.bits" (list "gateway.vips" (dir .)) | trunc (base . | atoi | add1 | int)) }}
  {{- end }}
{{- end }}
{{- $unserved := "" }}
{{- range $name, $t := .Values.tenants }}
  {{- if not (regexMatch "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$" $name) }}
    {{- fail (printf "tenants: %q cannot be part of a role's name: use lower-case letters, digits and hyphens" $name) }}
  {{- end }}
  {{- $value := printf "tenants.%s.vips" $name }}
  {{- /* A tenant may own addresses that are not served yet. If none is served, that is a typo. */}}
  {{- $found := false }}
  {{- $missing := "" }}
  {{- range $cidr := include "sallyport.tenant.cidrs" (list $value $t) | fromJsonArray }}
    {{- $bits := include "sallyport.address.bits" (list $value (dir $cidr)) }}
    {{- $length := base $cidr | atoi | add1 | int }}
    {{- $prefix := trunc $length $bits }}
    {{- if or (gt $length (len $bits)) (contains "1" (trimPrefix $prefix $bits)) (regexMatch "^60{80}1{16}" $bits) }}
      {{- fail (printf "%s: %s is no valid CIDR: give its first address, in its own family, and a prefix length that fits" $value $cidr) }}
    {{- end }}
    {{- $other := get $owners $prefix }}
    {{- if and $other (ne $other $name) }}
      {{- fail (printf "%s: %s belongs to tenant %s too: give each address one owner" $value (regexReplaceAll "/(32|128)$" $cidr "") $other) }}
    {{- end }}
    {{- range $served }}{{ if or (hasPrefix . $prefix) (hasPrefix $prefix .) }}{{ $found = true }}{{ break }}{{ end }}{{ end }}
    {{- if not $found }}
      {{- $missing = printf "%s: %s is not in gateway.vips: correct the address, or add it there" $value (regexReplaceAll "/(32|128)$" $cidr "") }}
    {{- end }}
    {{- $_ := set $owners $prefix $name }}
    {{- if ne $prefix $bits }}{{ $_ := set $wide $prefix $cidr }}{{ end }}
  {{- end }}
  {{- if and $missing (not $found) }}{{ $unserved = $missing }}{{ end }}
  {{- range $t.routes }}
    {{- with get $named (print "route " .) }}{{ fail (printf "tenants.%s.routes: tenant %s lists one of them too: give each route one owner" $name .) }}{{ end }}
    {{- $_ := set $named (print "route " .) $name }}
  {{- end }}
  {{- range $namespace := $t.namespaces }}
    {{- with get $named $namespace }}
      {{- if or $t.editors (get $.Values.tenants .).editors }}
        {{- fail (printf "tenants.%s.namespaces: %s belongs to tenant %s too, so an editor could select the other's pods: give the namespace one owner" $name $namespace .) }}
      {{- end }}
    {{- end }}
    {{- $_ := set $named $namespace $name }}
  {{- end }}
  {{- if and $t.editors (not $t.routes) }}{{ fail (printf "tenants.%s.editors: the tenant has no routes to edit: list them in routes" $name) }}{{ end }}
  {{- range $t.editors }}
    {{- if and (eq .kind "ServiceAccount") (not .namespace) }}{{ fail (printf "tenants.%s.editors: ServiceAccount %s has no namespace: add one" $name .name) }}{{ end }}
  {{- end }}
{{- end }}
{{- range $prefix, $cidr := $wide }}
  {{- range $inside, $other := $owners }}
    {{- if and (hasPrefix $prefix $inside) (ne $other (get $owners $prefix)) }}
      {{- fail (printf "tenants.%s.vips: %s has an address of tenant %s: give each address one owner" (get $owners $prefix) $cidr $other) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with $unserved }}{{ fail . }}{{ end }}
{{- end }}

{{/* A CEL expression: the address v is one of a tenant's. Called with the tenant. */}}
{{- define "sallyport.cel.owns" -}}
{{ include "sallyport.tenant.cidrs" (list "tenants" .) }}.exists(c, cidr(c).containsIP(string(v)))
{{- end }}

{{/* A CEL expression: the message that refuses a tenant's address. Called with the CEL expression of the addresses, the tenant's name, the tenant, and the advice. */}}
{{- define "sallyport.cel.refusal" -}}
{{- $t := index . 2 -}}
string({{ first . }}.filter(v, {{ include "sallyport.cel.owns" $t }})[0]) +
{{ printf " belongs to tenant %s: %s, or ask %s" (index . 1) (last .) ($t.contact | default "the platform team") | toJson }}
{{- end }}

{{/* The CEL variables that the policies for editors share. An editor may update a route, but not create one. */}}
{{- define "sallyport.cel.editor" -}}
- name: editor
  expression: >-
    oldObject != null && !authorizer.group('sallyport.dev').resource('egressroutes').check('create').allowed()
- name: added
  expression: >-
    object.spec.?destinations.orValue([]).filter(d, !(d in oldObject.spec.?destinations.orValue([])))
{{- end }}

{{/* A CEL expression: the addresses that a Service asks for. Called with "object" or "oldObject". */}}
{{- define "sallyport.cel.asked" -}}
({{ . }}.spec.?externalIPs.orValue([]) + [{{ . }}.spec.?loadBalancerIP.orValue('')]
{{- range list "metallb.io/loadBalancerIPs" "metallb.universe.tf/loadBalancerIPs" "kube-vip.io/loadbalancerIPs" "lbipam.cilium.io/ips" "io.cilium/lb-ipam-ips" }} +
{{ $ }}.metadata.?annotations[?'{{ . }}'].orValue('').split(',')
{{- end }} +
{{ . }}.metadata.?annotations[?'projectcalico.org/loadBalancerIPs'].orValue('').findAll('[0-9a-fA-F:./]+')).map(a, a.split('/')[0].trim()).filter(a, a != '')
{{- end }}
