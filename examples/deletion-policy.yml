# Refuses to delete an EgressRoute that has pods, the EgressRoute CRD, and the namespace sallyport.
# To delete one of them anyway, annotate it with sallyport.dev/allow-deletion=true. Delete this policy before you uninstall.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sallyport-deletions
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [sallyport.dev], apiVersions: ["*"], operations: [DELETE], resources: [egressroutes]}
      - {apiGroups: [apiextensions.k8s.io], apiVersions: ["*"], operations: [DELETE], resources: [customresourcedefinitions]}
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [namespaces], resourceNames: [sallyport]}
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
        'pods depend on it for their egress IP. To delete it anyway, first run: kubectl annotate --overwrite ' +
        request.resource.resource + ' ' + string(oldObject.metadata.name) + ' sallyport.dev/allow-deletion=true'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sallyport-deletions
spec:
  policyName: sallyport-deletions
  validationActions: [Deny]
