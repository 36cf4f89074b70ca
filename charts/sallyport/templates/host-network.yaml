{{- /* A pod with hostNetwork always uses its node's IP. Only its own annotation is evidence that it must not: a namespace
or a selector often covers such pods by chance, as it does a node exporter. */ -}}
{{- if include "sallyport.policies" . }}
{{- $name := printf "%s-host-network" (include "sallyport.fullname" .) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
spec:
  # An error here must not keep pods from starting.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [pods]}
  matchConditions:
    - name: host-network
      expression: object.spec.?hostNetwork.orValue(false) == true
  variables:
    - name: routes
      expression: object.metadata.?annotations[?'sallyport.dev/egress-routes'].orValue('')
  validations:
    # A pod that exists already must stay editable, or its finalizers could not be removed.
    - expression: >-
        variables.routes.trim() == '' || (oldObject != null
        && variables.routes == oldObject.metadata.?annotations[?'sallyport.dev/egress-routes'].orValue(''))
      message: "a pod with hostNetwork cannot use an EgressRoute, and would use its node's IP: remove hostNetwork, or remove the annotation sallyport.dev/egress-routes and use Sallyport's proxy"
---
{{ include "sallyport.policyBinding" (list . $name) }}
{{- end }}
