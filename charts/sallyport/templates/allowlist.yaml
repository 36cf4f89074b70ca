{{- if and .Values.allowlist.expose (include "sallyport.gateway.pods" . | int) }}
# Where partners ask what they must admit. Gateways that are not ready do not know.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "sallyport.fullname" . }}-allowlist
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: gateway
  {{- with .Values.allowlist.serviceAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.allowlist.serviceType }}
  selector:
    {{- include "sallyport.selector" . | nindent 4 }}
    app.kubernetes.io/component: gateway
  ports:
    - {name: allowlist, port: {{ int .Values.allowlist.port }}, targetPort: allowlist, protocol: TCP}
{{- end }}
