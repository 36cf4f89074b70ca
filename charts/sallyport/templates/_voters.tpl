{{/* The names of the first gateways. Called with the root and their number. */}}
{{- define "sallyport.members" -}}
{{- $names := include "sallyport.outside.names" (first .) | splitList "," | compact }}
{{- range $i := until (index . 1 | int) }}
{{- $names = append $names (printf "%s-gateway-%d" (include "sallyport.fullname" (first $)) $i) }}
{{- if $i }},{{ end }}{{ index $names $i }}
{{- end }}
{{- end }}

{{/* The Helm revision that last changed the voters, or 0. A rollback to an earlier one could give a VIP two holders. */}}
{{- define "sallyport.voters.since" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-gateway" (include "sallyport.fullname" .)) }}
{{- $had := dig "metadata" "annotations" dict $set }}
{{- $before := regexReplaceAll ",timing=[^,]*" (get $had "sallyport.dev/electorate") "" }}
{{- if and $before (ne $before (regexReplaceAll ",timing=[^,]*" (include "sallyport.electorate" .) "")) }}
{{- .Release.Revision }}
{{- else }}
{{- get $had "sallyport.dev/voters-since" | default "0" }}
{{- end }}
{{- end }}

{{/* Refuses a change of the voters that the running gateways cannot roll to. Called with the root, the
running StatefulSet, and the advice how to stop it. */}}
{{- define "sallyport.validate.voters" -}}
{{- $root := index . 0 }}
{{- $set := index . 1 }}
{{- $stop := index . 2 }}
{{- $annotations := $set.metadata.annotations | default dict }}
{{- $before := get $annotations "sallyport.dev/electorate" }}
{{- $now := include "sallyport.electorate" $root }}
{{- if and $before (ne $before $now) }}
{{- $had := regexFind "replicas=[0-9]+" $before | trimPrefix "replicas=" | atoi }}
{{- $hadPrevious := regexFind "previous=[0-9]+" $before | trimPrefix "previous=" | atoi }}
{{- $replicas := int $root.Values.gateway.replicas }}
{{- $previous := int $root.Values.gateway.previousReplicas }}
{{- $reverses := and (eq $replicas $hadPrevious) (eq $previous $had) }}
{{- if and $hadPrevious (ne $replicas $had) (not $reverses) }}
{{- fail (printf "gateway.replicas: the change from %d to %d is not finished: finish it with gateway.replicas=%d,gateway.previousReplicas=0, or reverse it with gateway.replicas=%d,gateway.previousReplicas=%d" $hadPrevious $had $had $hadPrevious $had) }}
{{- else if and (ne $replicas $had) (ne $previous $had) }}
{{- fail (printf "gateway.replicas: %d cannot become %d in one step, because two quorums could form: upgrade with gateway.replicas=%d,gateway.previousReplicas=%d, and after that rollout with gateway.previousReplicas=0. Or stop all first: %s" $had $replicas $replicas $had $stop) }}
{{- else if and (eq $replicas $had) $previous (ne $previous $hadPrevious) }}
{{- fail (printf "gateway.previousReplicas: the gateways are not changing from %d: set it to %d" $previous $hadPrevious) }}
{{- end }}

{{- $status := $set.status | default dict }}
{{- $pods := int $set.spec.replicas }}
{{- $rolled := and (eq (int $status.observedGeneration) (int $set.metadata.generation)) (eq (int $status.updatedReplicas) $pods) (eq (int $status.replicas) $pods) (eq (int $status.readyReplicas) $pods) }}
{{- $votersChange := or (ne $replicas $had) (ne $previous $hadPrevious) }}
{{- if and $votersChange (not $reverses) (not $rolled) }}
{{- fail (printf "gateway: %s cannot become %s before the last rollout has finished: wait for kubectl -n %s rollout status statefulset/%s. Or stop all first: %s" $before $now $root.Release.Namespace $set.metadata.name $stop) }}
{{- end }}
{{- end }}
{{- end }}
