{{/* Fills the null values of files/defaults.yaml into .Values: with those of the cluster's platform, or else with the
defaults. Every template that reads one of them includes this first.

The platform is detected once, at the installation, and a ConfigMap records the result. An upgrade therefore changes no
setting, except for agent.bpfDir and agent.liftMemlock of an installation without a record.

A lookup that Helm's user may not make ends the command, and a template cannot ask for permission first. So an upgrade
reads only the release's namespace and, beside Cilium, the Nodes. Every user may read the list of APIs. */}}
{{- define "sallyport.platform" -}}
{{- if not (hasKey .Values "_platform") }}
  {{- include "sallyport.validate.vips" . }}
  {{- $p := dict "names" list "values" dict "warnings" list "applied" list "overridden" list }}
  {{- $full := include "sallyport.fullname" . }}
  {{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace (printf "%s-agent" $full) }}
  {{- if ne (toString .Values.detectPlatform) "false" }}
    {{- with lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-platform" $full) }}
      {{- $_ := set $p "names" (splitList "," .data.platforms) }}
      {{- $_ := set $p "values" (fromYaml .data.values) }}
    {{- else }}
      {{- if and .Release.IsInstall (not $agents) }}
        {{- include "sallyport.detect" (dict "root" . "p" $p) }}
      {{- else if include "sallyport.upgradesBesideCilium" (dict "root" . "agents" $agents) }}
        {{- /* Agents beside Cilium are not ready without their programs, and turning those on interrupts nothing. */}}
        {{- $_ := set $p "values" (pick (.Files.Get "platforms/cilium.yaml" | fromYaml) "agent") }}
        {{- include "sallyport.detect.memlock" (dict "p" $p) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- include "sallyport.keepUnmounted" (dict "cni" ((.Values.agent | default dict).cni) "agents" $agents) }}
  {{- include "sallyport.keepUnlabelled" (dict "values" .Values "agents" $agents) }}
  {{- include "sallyport.fill" (dict "p" $p "path" "" "values" .Values "picked" $p.values "defaults" (.Files.Get "files/defaults.yaml" | fromYaml)) }}
  {{- include "sallyport.cloud.fill" . }}
  {{- $_ := set .Values "_platform" $p }}
{{- end }}
{{- end }}

{{/* Returns a text that is not empty if an upgrade finds Cilium. Its CRDs outlive it, and its ConfigMap is in another
namespace. So the Nodes' conditions decide, unless the agents have their programs already. */}}
{{- define "sallyport.upgradesBesideCilium" -}}
{{- if .root.Capabilities.APIVersions.Has "cilium.io/v2/CiliumNode" }}
  {{- if contains "--bpf-dir=" (toJson .agents) }}yes{{ end }}
  {{- range (include "sallyport.read" (list "v1" "Node" "" "") | fromJson).items }}
    {{- range dig "status" "conditions" list . }}
      {{- if eq (toString .reason) "CiliumIsUp" }}yes{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Null CNI directories mean "the default". With the plugin off, a release's stored values may also use them for "mount
none". Agents that mount none have no plugin to remove, so they stay as they are. Beside an empty directory, a null one
always means "mount none". Called with agent.cni and the agents' DaemonSet. */}}
{{- define "sallyport.keepUnmounted" -}}
{{- if and .cni (eq (toString .cni.enabled) "false") (not .cni.confDir) (not .cni.binDir) }}
  {{- $volumes := list }}
  {{- range dig "spec" "template" "spec" "volumes" list .agents }}
    {{- $volumes = append $volumes .name }}
  {{- end }}
  {{- $oneIsEmpty := or (kindIs "string" .cni.confDir) (kindIs "string" .cni.binDir) }}
  {{- if or $oneIsEmpty (and .agents (not (has "cni-conf" $volumes))) }}
    {{- $_ := set .cni "confDir" "" }}
    {{- $_ := set .cni "binDir" "" }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Agents that are ready without SELinux options need none. The default could stop them, because an admission policy
may forbid the type, and a node's SELinux policy may lack it. Called with the values and the agents' DaemonSet. */}}
{{- define "sallyport.keepUnlabelled" -}}
{{- $labelled := dig "spec" "template" "spec" "securityContext" "seLinuxOptions" dict .agents }}
{{- if and (kindIs "invalid" .values.seLinuxOptions) (dig "status" "numberReady" 0 .agents) (not $labelled) }}
  {{- $_ := set .values "seLinuxOptions" dict }}
{{- end }}
{{- end }}

{{/* Fills one level of the values, and notes in p which of the picked values apply. seLinuxOptions is one value. */}}
{{- define "sallyport.fill" -}}
{{- range $key, $default := .defaults }}
  {{- $path := print $.path $key }}
  {{- $given := index $.values $key }}
  {{- if and (kindIs "map" $default) (ne $key "seLinuxOptions") }}
    {{- /* The table is missing after --reuse-values from a release without it, which sallyport.validate reports. */}}
    {{- if kindIs "map" $given }}
      {{- include "sallyport.fill" (dict "p" $.p "path" (print $path ".") "values" $given "picked" (dig $key dict $.picked) "defaults" $default) }}
    {{- end }}
  {{- else if ternary (eq (toString $given) "auto") (kindIs "invalid" $given) (eq $key "tolerations") }}
    {{- /* Null is taken for tolerations: it has always meant none. */}}
    {{- $_ := set $.values $key (dig $key $default $.picked) }}
    {{- if hasKey $.picked $key }}
      {{- $_ := set $.p "applied" (append $.p.applied (printf "%s: %s" $path (get $.picked $key | toJson))) }}
    {{- end }}
  {{- else if hasKey $.picked $key }}
    {{- $_ := set $.p "overridden" (append $.p.overridden $path) }}
  {{- end }}
{{- end }}
{{- end }}
