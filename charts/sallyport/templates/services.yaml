{{- /* Sallyport gives a Service only the VIPs of routes that allow its namespace, and only the route's callers. kube-proxy and
other load balancers would give it any address, and node ports admit any caller.
Only what a request adds is judged, so that an existing Service stays editable. A block is left out, because other hosts may
have those of its addresses that no route names. */ -}}
{{- if include "sallyport.policies" . }}
{{- include "sallyport.validate.vips" . }}
{{- $name := printf "%s-services" (include "sallyport.fullname" .) }}
{{- $addresses := include "sallyport.vips" . | splitList " " }}
{{- range .Values.gateway.vips }}
  {{- $addresses = append $addresses (regexFind ",via=[^,@]*" . | trimPrefix ",via=") }}
{{- end }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [services]}
  matchConditions:
    - name: may-ask-for-an-address
      expression: object.spec.?type.orValue('') == 'LoadBalancer' || has(object.spec.externalIPs)
  variables:
    - name: callback
      expression: object.spec.?loadBalancerClass.orValue('') == 'sallyport.dev/vip'
    - name: unchangedType
      expression: oldObject != null && oldObject.spec.type == object.spec.type
    - name: before
      expression: >-
        !variables.unchangedType ? [] :
        {{- include "sallyport.cel.asked" "oldObject" | nindent 8 }}
    - name: asked
      expression: >-
        {{- include "sallyport.cel.asked" "object" | nindent 8 }}
    - name: added
      expression: "variables.asked == variables.before ? [] : variables.asked.filter(a, !(a in variables.before))"
    - name: addresses
      expression: variables.added.filter(a, isIP(a))
    # Other load balancers ignore a Service of Sallyport's class, but kube-proxy does not.
    - name: taken
      expression: >-
        variables.addresses.filter(v, (!variables.callback || v in object.spec.?externalIPs.orValue([]))
        {{- range .Values.tenants }} &&
        !{{ include "sallyport.cel.owns" . }}
        {{- end }} &&
        {{ compact $addresses | toJson }}.exists(a, isIP(a) && ip(a) == ip(string(v))))
  validations:
    - expression: variables.added.all(a, isIP(a) || !a.matches('^([0-9]+[.][0-9.]*|[0-9a-fA-F]*:[0-9a-fA-F:.]*)$'))
      message: "the Service asks for an address whose owner cannot be checked: write it without leading zeros, and an IPv4 address not as IPv6"
    {{- range $tenant, $t := .Values.tenants }}
    - expression: >-
        request.namespace in {{ toJson $t.namespaces }} || !variables.addresses.exists(v, {{ include "sallyport.cel.owns" $t }})
      messageExpression: >-
        {{- include "sallyport.cel.refusal" (list "variables.addresses" $tenant $t "remove the address from the Service") | nindent 8 }}
      reason: Forbidden
    {{- end }}
    - expression: size(variables.taken) == 0
      messageExpression: >-
        string(variables.taken[0]) +
        " is an address of Sallyport's gateways: remove it from the Service, and use loadBalancerClass sallyport.dev/vip to receive connections at a VIP"
      reason: Forbidden
    - expression: >-
        !variables.callback || object.spec.?ports.orValue([]).all(p, p.?nodePort.orValue(0) == 0 ||
        variables.unchangedType && oldObject.spec.?ports.orValue([]).exists(q, q.?nodePort.orValue(0) == p.nodePort))
      message: "node ports would bypass the route's list of callers: set allocateLoadBalancerNodePorts: false, and remove the nodePort of each port"
---
{{ include "sallyport.policyBinding" (list . $name) }}
{{- end }}
