{{- define "sallyport.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" }}
{{- end }}

{{/* The pods of a StatefulSet carry its name and a hash in a label of at most 63 characters. */}}
{{- define "sallyport.fullname" -}}
{{- $name := include "sallyport.name" . }}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" }}
{{- else if contains $name .Release.Name }}
{{- .Release.Name | trunc 40 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name $name | trunc 40 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{- define "sallyport.selector" -}}
app.kubernetes.io/name: {{ include "sallyport.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "sallyport.labels" -}}
{{ include "sallyport.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "sallyport.gossipSecret" -}}
{{- .Values.gossip.existingSecret | default (printf "%s-gossip" (include "sallyport.fullname" .)) }}
{{- end }}

{{- define "sallyport.gossipKey" -}}
{{- ternary .Values.gossip.existingSecretKey "key" (ne .Values.gossip.existingSecret "") }}
{{- end }}

{{/* What every gateway must agree on before their votes count for each other. */}}
{{- define "sallyport.electorate" -}}
{{- printf "replicas=%d,timing=%s" (int .Values.gateway.replicas) .Values.gateway.timing }}
{{- with int .Values.gateway.previousReplicas }},previous={{ . }}{{ end }}
{{- end }}
