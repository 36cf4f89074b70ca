{{/* Returns a text that is not empty if the release has admission policies. --reuse-values can omit the value. */}}
{{- define "sallyport.policies" -}}
{{- if ne (toString .Values.admissionPolicies) "false" }}yes{{ end }}
{{- end }}

{{/* The key of the taint that agents remove, or nothing. Without a policy that narrows it, they get no right to patch nodes. */}}
{{- define "sallyport.startupTaint" -}}
{{- if include "sallyport.policies" . }}
  {{- with .Values.agent.startupTaint }}
    {{- if regexMatch `^node(-role|\.cloudprovider)?\.kubernetes\.io/` . }}
      {{- fail "agent.startupTaint: this key belongs to Kubernetes, and the agents would keep removing its taint: choose another key" }}
    {{- end }}
    {{- . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Called with root and tolerations. Returns them, and those for a node that waits for its agent.

Kubernetes lets each pod tolerate the NoExecute taints of a dead node for five minutes, unless the pod has a toleration
with their key and effect. With liveOnly, the pod gets such tolerations that match nothing, and stays off dead nodes. */}}
{{- define "sallyport.tolerateStartup" -}}
{{- $all := .tolerations | default list }}
{{- range list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
  {{- if include "sallyport.policies" $.root }}{{ $all = append $all (dict "key" . "operator" "Exists" "effect" "NoSchedule") }}{{ end }}
  {{- if $.liveOnly }}{{ $all = append $all (dict "key" . "value" "never" "effect" "NoExecute") }}{{ end }}
{{- end }}
{{- with include "sallyport.startupTaint" .root }}
  {{- $all = append $all (dict "key" . "operator" "Exists") }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{/* A CEL expression: the Node matches the agents' required node affinity. */}}
{{- define "sallyport.cel.affinity" -}}
{{- $terms := list }}
{{- range (((.Values.agent.affinity).nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms }}
  {{- $all := list }}
  {{- range .matchExpressions }}
    {{- $all = append $all (include "sallyport.cel.requirement" (list (printf "object.metadata.?labels[?%s]" (toJson .key)) .)) }}
  {{- end }}
  {{- range .matchFields }}
    {{- $all = append $all (include "sallyport.cel.requirement" (list "object.metadata.?name" .)) }}
  {{- end }}
  {{- $terms = append $terms (join " && " $all | default "false") }}
{{- end }}
{{- join " || " $terms | default "true" }}
{{- end }}

{{/* Called with the CEL expression of an optional string, and a requirement of a node selector. */}}
{{- define "sallyport.cel.requirement" -}}
{{- $value := first . }}
{{- with last . }}
  {{- if has .operator (list "NotIn" "DoesNotExist") }}!{{ end }}({{ $value }}.hasValue()
  {{- if has .operator (list "In" "NotIn") }} && {{ $value }}.value() in {{ toJson .values }}
  {{- else if has .operator (list "Gt" "Lt") }} && int(dyn({{ $value }}.value())) {{ ternary ">" "<" (eq .operator "Gt") }} {{ first .values | atoi }}
  {{- end }})
{{- end }}
{{- end }}

{{/* A CEL expression: the agents tolerate the Node's taints, except for those that Kubernetes, Cluster API, an autoscaler or Cilium removes again. */}}
{{- define "sallyport.cel.tolerated" -}}
{{- $any := list "t.effect == 'PreferNoSchedule'" "t.key.endsWith('/agent-not-ready')" }}
{{- $any = append $any "t.key.matches('^node[.]kubernetes[.]io/(not-ready|unreachable|unschedulable|network-unavailable|[a-z]+-pressure)$')" }}
{{- range list "node.cloudprovider.kubernetes.io" "node.cluster.x-k8s.io" "karpenter.sh" "startup-taint.cluster-autoscaler.kubernetes.io" "ignore-taint.cluster-autoscaler.kubernetes.io" }}
  {{- $any = append $any (printf "t.key.startsWith('%s/')" .) }}
{{- end }}
{{- range include "sallyport.tolerateStartup" (dict "root" . "tolerations" .Values.agent.tolerations) | fromYamlArray }}
  {{- $all := list }}
  {{- with .key }}{{ $all = append $all (print "t.key == " (toJson .)) }}{{ end }}
  {{- with .effect }}{{ $all = append $all (print "t.effect == " (toJson .)) }}{{ end }}
  {{- if ne (toString .operator) "Exists" }}{{ $all = append $all (print "t.?value.orValue('') == " (.value | default "" | toJson)) }}{{ end }}
  {{- $any = append $any (join " && " $all | default "true") }}
{{- end -}}
object.spec.?taints.orValue([]).all(t, {{ join " || " $any }})
{{- end }}

{{/* The binding of an admission policy. Called with the root and the policy's name. */}}
{{- define "sallyport.policyBinding" -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ last . }}
  labels:
    {{- include "sallyport.labels" (first .) | nindent 4 }}
spec:
  policyName: {{ last . }}
  validationActions: [Deny]
{{- end }}
