{{- if .Values.proxies }}
{{- $name := printf "%s-proxy" (include "sallyport.fullname" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: proxy
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: proxy
rules:
  - apiGroups: [sallyport.dev]
    resources: [egressroutes]
    verbs: [list, watch]
  # Their addresses are nothing that clients may reach.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # Whether the route admits the proxy's own namespace is by its labels.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [{{ .Release.Namespace | quote }}]
    verbs: [list, watch]
  {{- $forwards := false }}
  {{- range .Values.proxies }}{{ if .forwards }}{{ $forwards = true }}{{ end }}{{ end }}
  {{- if $forwards }}
  # A forward refuses the pods of namespaces that the route does not permit.
  - apiGroups: [""]
    resources: [pods, namespaces]
    verbs: [list, watch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
    app.kubernetes.io/component: proxy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
{{- end }}
