{{/* Detects the platform. Each template is called with root, and with p, to which it adds names, values and warnings.
The settings come from platforms/. The CIDRs in those files are only examples, so the cluster's own replace them.
Each reads objects only if the cluster has the platform's API, so other clusters require no further RBAC permissions.
Without access to the cluster there are no objects, and nothing is detected. */}}
{{- define "sallyport.detect" -}}
{{- include "sallyport.detect.rancher" . }}
{{- include "sallyport.detect.openshift" . }}
{{- include "sallyport.detect.calico" . }}
{{- include "sallyport.detect.cilium" . }}
{{- end }}

{{/* Like lookup, but returns JSON. If Helm's user may not read the object, the error quotes this template's name. */}}
{{- define "sallyport: to install without reading this object, set detectPlatform=false" -}}
{{- lookup (index . 0) (index . 1) (index . 2) (index . 3) | toJson }}
{{- end }}

{{- define "sallyport.read" -}}
{{- include "sallyport: to install without reading this object, set detectPlatform=false" . }}
{{- end }}

{{/* Adds a file of platforms/. Called with the argument of sallyport.detect, the name, and the values of `cluster`. */}}
{{- define "sallyport.pick" -}}
{{- $p := (first .).p }}
{{- $values := (first .).root.Files.Get (printf "platforms/%s.yaml" (index . 1)) | fromYaml }}
{{- $_ := unset $values "cluster" }}
{{- range $key, $cidrs := last . }}
  {{- with compact $cidrs }}
    {{- $_ := mergeOverwrite $values (dict "cluster" (dict $key .)) }}
  {{- end }}
{{- end }}
{{- $_ := mergeOverwrite $p.values $values }}
{{- $_ := set $p "names" (append $p.names (index . 1)) }}
{{- end }}

{{/* k3s and RKE2 name themselves in the kubelet's version. */}}
{{- define "sallyport.detect.rancher" -}}
{{- $name := "" }}
{{- $ownFlannel := true }}
{{- $nodes := list }}
{{- if .root.Capabilities.APIVersions.Has "k3s.cattle.io/v1/Addon" | or (regexMatch "\\+(k3s|rke2)" .root.Capabilities.KubeVersion.Version) }}
  {{- $nodes = (include "sallyport.read" (list "v1" "Node" "" "") | fromJson).items }}
{{- end }}
{{- range $nodes }}
  {{- $name = dig "status" "nodeInfo" "kubeletVersion" "" . | regexFind "\\+(k3s|rke2)" | trimPrefix "+" | default $name }}
  {{- if dig "metadata" "annotations" "k3s.io/node-args" "" . | regexMatch "flannel-backend[=\", ]+none" }}
    {{- $ownFlannel = false }}
  {{- end }}
{{- end }}
{{- /* With another CNI, k3s uses the usual directories. */}}
{{- if or (eq $name "rke2") (and $name $ownFlannel) }}
  {{- $services := list }}
  {{- if .root.Capabilities.APIVersions.Has "networking.k8s.io/v1/ServiceCIDR" }}
    {{- range (include "sallyport.read" (list "networking.k8s.io/v1" "ServiceCIDR" "" "") | fromJson).items }}
      {{- $services = concat $services .spec.cidrs }}
    {{- end }}
  {{- else }}
    {{- /* Before Kubernetes 1.33, only the API server's ClusterIP shows whether the Service CIDR is the usual one. */}}
    {{- $usual := (.root.Files.Get (printf "platforms/%s.yaml" $name) | fromYaml).cluster.internalCIDRs }}
    {{- if eq (regexReplaceAll "0/.*" (first $usual) "1") (include "sallyport.read" (list "v1" "Service" "default" "kubernetes") | fromJson | dig "spec" "clusterIP" "") }}
      {{- $services = $usual }}
    {{- end }}
  {{- end }}
  {{- include "sallyport.pick" (list . $name (dict "internalCIDRs" $services)) }}
{{- end }}
{{- end }}

{{- define "sallyport.detect.openshift" -}}
{{- $status := and (.root.Capabilities.APIVersions.Has "config.openshift.io/v1/Network") (include "sallyport.read" (list "config.openshift.io/v1" "Network" "" "cluster") | fromJson).status }}
{{- if $status }}
  {{- $pods := list }}
  {{- range $status.clusterNetwork }}
    {{- $pods = append $pods .cidr }}
  {{- end }}
  {{- include "sallyport.pick" (list . "openshift" (dict "podCIDRs" $pods "internalCIDRs" ($status.serviceNetwork | default list))) }}
  {{- if and (eq (toString $status.networkType) "OVNKubernetes") (.root.Capabilities.APIVersions.Has "operator.openshift.io/v1/Network") }}
    {{- if not (include "sallyport.read" (list "operator.openshift.io/v1" "Network" "" "cluster") | fromJson | dig "spec" "defaultNetwork" "ovnKubernetesConfig" "gatewayConfig" "routingViaHost" false) }}
      {{- $_ := set .p "warnings" (append .p.warnings "OVN-Kubernetes bypasses the nodes' network stack, so selected pods use their node's IP: set routingViaHost, as platforms/openshift.yaml shows") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Returns Calico's objects of one kind as JSON. Called with root and the kind. Since 3.33 its CRDs can be in either API group.
With the older group, its API server offers some kinds in the newer one too, but not IPAMBlock. */}}
{{- define "sallyport.calico" -}}
{{- $items := list }}
{{- $apis := (first .).Capabilities.APIVersions }}
{{- range list "crd.projectcalico.org/v1" "projectcalico.org/v3" }}
  {{- if and ($apis.Has (print . "/IPAMBlock")) ($apis.Has (print . "/" (last $))) }}
    {{- $items = or $items (include "sallyport.read" (list . (last $) "" "") | fromJson).items list }}
  {{- end }}
{{- end }}
{{- toJson $items }}
{{- end }}

{{/* Only Calico's own IPAM has blocks. Canal has an IP pool too, but its pods take no addresses from it. */}}
{{- define "sallyport.detect.calico" -}}
{{- if include "sallyport.calico" (list .root "IPAMBlock") | fromJsonArray }}
  {{- $pods := list }}
  {{- range include "sallyport.calico" (list .root "IPPool") | fromJsonArray }}
    {{- /* A disabled pool often lists external networks, to exempt them from masquerading. */}}
    {{- if and (not .spec.disabled) (has "Workload" (.spec.allowedUses | default (list "Workload"))) }}
      {{- $pods = append $pods .spec.cidr }}
    {{- end }}
  {{- end }}
  {{- include "sallyport.pick" (list . "calico" (dict "podCIDRs" $pods)) }}
{{- end }}
{{- /* Calico's operator also sets this field. */}}
{{- $ebpf := false }}
{{- range include "sallyport.calico" (list .root "FelixConfiguration") | fromJsonArray }}
  {{- $ebpf = or $ebpf (dig "spec" "bpfEnabled" false .) }}
{{- end }}
{{- if $ebpf }}
  {{- include "sallyport.pick" (list . "calico-ebpf" dict) }}
  {{- include "sallyport.detect.memlock" . }}
{{- end }}
{{- end }}

{{/* Returns Cilium's settings as JSON, or {} without Cilium. Its CRDs outlive it, so its ConfigMap decides. */}}
{{- define "sallyport.cilium" -}}
{{- $config := dict }}
{{- if .root.Capabilities.APIVersions.Has "cilium.io/v2/CiliumNode" }}
  {{- range list "kube-system" "cilium" "cilium-system" }}
    {{- $config = or $config (include "sallyport.read" (list "v1" "ConfigMap" . "cilium-config") | fromJson | dig "data" dict) }}
  {{- end }}
{{- end }}
{{- toJson $config }}
{{- end }}

{{- define "sallyport.detect.cilium" -}}
{{- $config := include "sallyport.cilium" . | fromJson }}
{{- if $config }}
  {{- $warnings := .p.warnings }}
  {{- $pods := list }}
  {{- $ipam := dig "ipam" "cluster-pool" $config }}
  {{- if eq $ipam "cluster-pool" }}
    {{- $pods = printf "%s %s" (get $config "cluster-pool-ipv4-cidr") (get $config "cluster-pool-ipv6-cidr") | splitList " " }}
  {{- else if and (ne $ipam "kubernetes") (not .root.Values.cluster.podCIDRs) }}
    {{- $warnings = append $warnings (printf "Cilium's IPAM is %s, so the pod CIDRs are unknown and new pods do not fail closed: set cluster.podCIDRs" $ipam) }}
  {{- end }}
  {{- include "sallyport.pick" (list . "cilium" (dict "podCIDRs" $pods)) }}
  {{- include "sallyport.detect.memlock" . }}
  {{- $_ := set .p "warnings" $warnings }}
{{- else if and (.root.Capabilities.APIVersions.Has "cilium.io/v2/CiliumNode") (or (kindIs "invalid" (.root.Values.agent).bpfDir) (kindIs "invalid" (.root.Values.kernel).markMask)) }}
  {{- /* Argo CD passes the cluster's APIs, but no objects. Of a cluster the result is a list, be it empty. */}}
  {{- if not (include "sallyport.read" (list "v1" "Node" "" "") | fromJson) }}
    {{- fail "the cluster has Cilium's API, and Helm cannot read Cilium's settings, so the agents would steer no pod: add the values of platforms/cilium.yaml with your cluster.podCIDRs, or set detectPlatform=false if Cilium does not run. For a dry run against a cluster, use --dry-run=server" }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Linux 5.10 counts BPF maps against RLIMIT_MEMLOCK. Other clusters do not get the capability that lifts the limit,
because a node that is itself a container may be unable to grant it. */}}
{{- define "sallyport.detect.memlock" -}}
{{- range (include "sallyport.read" (list "v1" "Node" "" "") | fromJson).items }}
  {{- if dig "status" "nodeInfo" "kernelVersion" "" . | hasPrefix "5.10." }}
    {{- $_ := set $.p.values.agent "liftMemlock" true }}
  {{- end }}
{{- end }}
{{- end }}
