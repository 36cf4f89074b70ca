{{/* These are called with root, which is the chart's own scope, and proxy, one of .Values.proxies. */}}

{{- define "sallyport.proxy.name" -}}
{{- $name := printf "%s-proxy-%s" (include "sallyport.fullname" .root) .proxy.name }}
{{- if gt (len $name) 59 }}
{{- fail (printf "proxies: the Service of %s would be called %s, which is too long: give the proxy a shorter name" .proxy.name $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "sallyport.proxy.selector" -}}
{{ include "sallyport.selector" .root }}
app.kubernetes.io/component: proxy
sallyport.dev/proxy: {{ .proxy.name | quote }}
{{- end }}

{{- define "sallyport.proxy.labels" -}}
{{ include "sallyport.labels" .root }}
app.kubernetes.io/component: proxy
sallyport.dev/proxy: {{ .proxy.name | quote }}
{{- end }}

{{/* What no client reaches. Who is connected to a Service is not steered, so its range has to be there: since
Kubernetes 1.33 the API server tells it. */}}
{{- define "sallyport.proxy.internal" -}}
{{- $ranges := .Values.cluster.internalCIDRs | default list }}
{{- if and (not $ranges) (.Capabilities.APIVersions.Has "networking.k8s.io/v1/ServiceCIDR") }}
{{- range (lookup "networking.k8s.io/v1" "ServiceCIDR" "" "").items }}
{{- $ranges = concat $ranges .spec.cidrs }}
{{- end }}
{{- end }}
{{- if not $ranges }}
{{- fail "proxies: clients could reach the cluster's Services, because the Service CIDR is unknown: give it in cluster.internalCIDRs, such as 10.96.0.0/12" }}
{{- end }}
{{- range $vip := include "sallyport.vips" . | splitList " " }}
{{- $ranges = append $ranges (printf "%s/%s" $vip (contains ":" $vip | ternary "128" "32")) }}
{{- end }}
{{- range .Values.gateway.outside }}
{{- $ranges = append $ranges (printf "%s/%s" (splitList "=" . | last) (contains ":" . | ternary "128" "32")) }}
{{- end }}
{{- concat $ranges (.Values.cluster.podCIDRs | default list) | uniq | join "," }}
{{- end }}
