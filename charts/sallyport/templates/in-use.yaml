{{- if .Values.strict }}
{{- $name := printf "%s-in-use" (include "sallyport.fullname" .) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [sallyport.dev], apiVersions: ["*"], operations: [DELETE], resources: [egressroutes]}
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [namespaces], resourceNames: [{{ quote .Release.Namespace }}]}
      {{- /* Otherwise an uninstall deletes the CRD, and no hook turns this policy off first. */}}
      {{- if or .Values.crds.keep (not .Values.crds.install) (ne (toString .Values.uninstall.hooks) "false") }}
      - {apiGroups: [apiextensions.k8s.io], apiVersions: ["*"], operations: [DELETE], resources: [customresourcedefinitions]}
      {{- end }}
  matchConditions:
    # resourceNames would miss the deletion of a collection.
    - name: own-crd
      expression: request.resource.resource != 'customresourcedefinitions' || oldObject.metadata.name == 'egressroutes.sallyport.dev'
    - name: has-pods
      expression: request.resource.resource != 'egressroutes' || dyn(oldObject).?status.?pods.orValue(0) > 0
  validations:
    - expression: oldObject.metadata.?annotations[?'sallyport.dev/allow-deletion'].orValue('') == 'true'
      reason: Forbidden
      messageExpression: >-
        request.resource.resource == 'namespaces' ?
        'deleting it would leave the rules and the CNI plugin of Sallyport on every node. Without Helm, see Uninstall in docs/operations.md. ' +
        'Otherwise first run: helm uninstall {{ .Release.Name }} --namespace {{ .Release.Namespace }}' :
        'pods depend on it for their egress IP. To delete it anyway, first run: kubectl annotate --overwrite ' +
        request.resource.resource + ' ' + string(oldObject.metadata.name) + ' sallyport.dev/allow-deletion=true'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
