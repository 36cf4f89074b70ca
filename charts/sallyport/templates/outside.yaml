{{- include "sallyport.platform" . }}
{{- if .Values.gateway.outside }}
# examples/outside-files.sh reads this, and the Secrets that it names.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sallyport.fullname" . }}-outside
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: outside
data:
  secrets: |
    key {{ include "sallyport.gossipSecret" . }} {{ include "sallyport.gossipKey" . }}
    http-token {{ .Values.http.tokenSecret }} token
  {{- range include "sallyport.outside.names" . | splitList "," }}
  {{ print . ".env" | quote }}: |
    {{- include "sallyport.outside.env" (list $ .) | nindent 4 }}
  {{- end }}
{{- end }}
