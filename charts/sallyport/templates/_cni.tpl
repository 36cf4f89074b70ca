{{/* The directories of the node's CNI and its BPF file system, for agents and cleaning pods. */}}

{{- define "sallyport.cni.args" -}}
- --cni-conf-dir={{ .Values.agent.cni.confDir }}
- --cni-bin-dir={{ .Values.agent.cni.binDir }}
{{- if .Values.agent.bpfDir }}
- --bpf-dir=/host/bpf
{{- end }}
{{- end }}

{{- define "sallyport.cni.mounts" -}}
{{- with .Values.agent.cni.confDir }}
- name: cni-conf
  mountPath: {{ . }}
{{- end }}
{{- with .Values.agent.cni.binDir }}
- name: cni-bin
  mountPath: {{ . }}
{{- end }}
{{- if .Values.agent.bpfDir }}
# Runtimes' AppArmor profiles forbid writes below /sys/fs. Cilium may mount the file system after this pod has started.
- name: bpf
  mountPath: /host/bpf
  mountPropagation: HostToContainer
{{- end }}
{{- end }}

{{- define "sallyport.cni.volumes" -}}
{{- with .Values.agent.cni.confDir }}
- name: cni-conf
  hostPath:
    path: {{ . }}
    type: DirectoryOrCreate
{{- end }}
{{- with .Values.agent.cni.binDir }}
- name: cni-bin
  hostPath:
    path: {{ . }}
    type: DirectoryOrCreate
{{- end }}
{{- with .Values.agent.bpfDir }}
- name: bpf
  hostPath:
    path: {{ . }}
    type: Directory
{{- end }}
{{- end }}
