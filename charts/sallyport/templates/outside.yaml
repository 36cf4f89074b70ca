{{- include "sallyport.platform" . }}
{{- if .Values.gateway.outside }}
{{- $api := .Values.gateway.outsideAPI | default dict }}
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
  {{- with $api.server }}
  server: {{ quote . }}
  {{- end }}
  {{- with $api.ca }}
  ca.crt: {{ quote . }}
  {{- end }}
  secrets: |
    key {{ include "sallyport.gossipSecret" . }} {{ include "sallyport.gossipKey" . }}
    http-token {{ .Values.http.tokenSecret }} token
    {{- if $api.permanentToken }}
    token {{ include "sallyport.fullname" . }}-outside token
    {{- end }}
  {{- range include "sallyport.outside.names" . | splitList "," }}
  {{ print . ".env" | quote }}: |
    {{- include "sallyport.outside.env" (list $ .) | nindent 4 }}
  {{- end }}
{{- if $api.permanentToken }}
---
# Kubernetes fills this Secret with a token that does not expire.
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ include "sallyport.fullname" . }}-outside
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: outside
  annotations:
    kubernetes.io/service-account.name: {{ include "sallyport.fullname" . }}-outside
{{- end }}
{{- end }}
