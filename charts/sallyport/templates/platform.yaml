{{- include "sallyport.platform" . }}
{{- with .Values._platform.names }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sallyport.fullname" $ }}-platform
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "sallyport.labels" $ | nindent 4 }}
# What the installation detected. Upgrades read it instead of detecting again.
data:
  platforms: {{ join "," . | quote }}
  values: |
    {{- toYaml $.Values._platform.values | nindent 4 }}
{{- end }}
