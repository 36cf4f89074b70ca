{{- include "sallyport.platform" . }}
{{- if include "sallyport.bgp.enabled" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sallyport.fullname" . }}-bird
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: gateway
data:
  bird.conf: |
    {{- include "sallyport.bgp.config" . | nindent 4 }}
{{- end }}
