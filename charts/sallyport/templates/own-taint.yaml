{{- if include "sallyport.policies" . }}
{{- $full := include "sallyport.fullname" . }}
# RBAC cannot narrow the agents' permission to patch nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $full }}-own-taint
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [nodes]}
  matchConditions:
    - name: agent
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $full }}-agent'
  validations:
    - message: an agent may change only its own node
      expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([]) == [object.metadata.name]
    - message: an agent may only remove its startup taint, and set the annotation sallyport.dev/boot-id
      expression: >-
        (object.spec.?taints == oldObject.spec.?taints || object.spec.?taints.orValue([]) ==
        oldObject.spec.?taints.orValue([]).filter(t, t.key != '{{ include "sallyport.startupTaint" . }}'))
        && [object, oldObject].all(n, n.metadata.?annotations.orValue({}).all(k, k == 'sallyport.dev/boot-id'
        || object.metadata.?annotations[?k] == oldObject.metadata.?annotations[?k]))
        {{- range list "labels" "finalizers" "ownerReferences" }}
        && object.metadata.?{{ . }} == oldObject.metadata.?{{ . }}
        {{- end }}
        {{- range list "unschedulable" "podCIDR" "podCIDRs" "providerID" "configSource" }}
        && object.spec.?{{ . }} == oldObject.spec.?{{ . }}
        {{- end }}
---
{{ include "sallyport.policyBinding" (list . (print $full "-own-taint")) }}
{{- end }}
