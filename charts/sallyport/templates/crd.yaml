{{- /* Helm installs crds/ once and never upgrades it; a template it does. */ -}}
{{- include "sallyport.platform" . }}
{{- if .Values.crds.install }}
{{- /* The arguments of `kubectl debug` that clean a node. kubectl sallyport status prints them, also after an uninstall. */ -}}
{{- $cleanup := printf "--image=%s -- sallyport cleanup --state-dir /host%s --run-dir /host/run/sallyport" (include "sallyport.image" .) .Values.stateDir }}
{{- with .Values.agent.cni.confDir }}{{ $cleanup = print $cleanup " --cni-conf-dir /host" . }}{{ end }}
{{- with .Values.agent.cni.binDir }}{{ $cleanup = print $cleanup " --cni-bin-dir /host" . }}{{ end }}
{{- with .Values.agent.bpfDir }}{{ $cleanup = print $cleanup " --bpf-dir /host" . }}{{ end }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path | fromYaml }}
{{- $_ := set $crd.metadata "labels" (include "sallyport.labels" $ | fromYaml) }}
{{- /* kubectl sallyport looks for gateways in that namespace only. Helm writes it by itself, `helm template` does not. */ -}}
{{- $_ := set $crd.metadata.annotations "meta.helm.sh/release-namespace" $.Release.Namespace }}
{{- $_ := set $crd.metadata.annotations "sallyport.dev/cleanup" $cleanup }}
{{- if $.Values.crds.keep }}
{{- $_ := set $crd.metadata.annotations "helm.sh/resource-policy" "keep" }}
{{- end }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
