{{- include "sallyport.platform" . }}
{{- /* While a node's agent is down, the CNI plugin asks the API server whether a route selects a new pod. Each agent keeps a token
of this account on its node. */ -}}
{{- if .Values.agent.cni.enabled }}
{{- $full := include "sallyport.fullname" . }}
{{- $name := print $full "-cni" }}
{{- $labels := include "sallyport.labels" . | fromYaml | merge (dict "app.kubernetes.io/component" "cni") | toJson }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ $labels }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
rules:
  - apiGroups: [""]
    resources: [pods, namespaces]
    verbs: [get]
  - apiGroups: [sallyport.dev]
    resources: [egressroutes]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ $labels }}
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [{{ $name }}]
    verbs: [create]
  # An agent tells the plugin if Sallyport is removed without its uninstall Job, which revokes the token.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [{{ $full }}-agent]
    verbs: [watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{ $labels }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $full }}-agent
    namespace: {{ .Release.Namespace }}
{{- end }}
