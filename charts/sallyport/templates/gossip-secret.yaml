{{- include "sallyport.platform" . }}
{{- include "sallyport.validate" . }}
{{- if not .Values.gossip.existingSecret }}
{{- $name := include "sallyport.gossipSecret" . }}
{{- $rotation := int .Values.gossip.rotation }}
{{- $found := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $keys := list }}
{{- $changed := now | unixEpoch }}
{{- if $found }}
  {{- $keys = index $found.data "key" | b64dec | trim | splitList "\n" }}
  {{- $done := dig "metadata" "annotations" "sallyport.dev/rotation" "0" $found | int }}
  {{- $before := dig "metadata" "annotations" "sallyport.dev/rotated" "0" $found }}
  {{- if eq $rotation $done }}
    {{- $changed = $before }}
  {{- else if ne $rotation (add1 $done | int) }}
    {{- fail (printf "gossip.rotation: %d steps are done, so %d cannot be next: gateways that skip a step reject each other's messages. Give %d to stay, or %d for the next step" $done $rotation $done (add1 $done)) }}
  {{- else }}
    {{- $age := sub (int64 $changed) (int64 $before) }}
    {{- if lt $age 180 }}
      {{- fail (printf "gossip.rotation: step %d was %d seconds ago, and a kubelet may take 3 minutes to give it to its gateway: try again in %d seconds" $done $age (sub 180 $age)) }}
    {{- end }}
    {{- if eq (mod $rotation 3) 1 }}
      {{- $keys = list (first $keys) (randBytes 32) }}
    {{- else if eq (mod $rotation 3) 2 }}
      {{- $keys = reverse $keys }}
    {{- else }}
      {{- $keys = list (first $keys) }}
    {{- end }}
  {{- end }}
{{- else if not (lookup "v1" "Secret" .Release.Namespace "") }} {{- /* Of a cluster it is a list, be it empty. */}}
  {{- $secret := printf "%s-key" $name }}
  {{- fail (printf "gossip.existingSecret: Helm has no cluster access, so each rendering would generate a new gossip key. Create a permanent key:\n  kubectl -n %s create secret generic %s --from-literal=key=\"$(head -c 32 /dev/urandom | base64)\"\nand set gossip.existingSecret=%s. For a dry run against a cluster, use --dry-run=server" .Release.Namespace $secret $secret) }}
{{- else }}
  {{- range until (ternary 1 2 (eq (mod $rotation 3) 0)) }}
    {{- $keys = append $keys (randBytes 32) }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "sallyport.labels" . | nindent 4 }}
  annotations:
    # Steps of key rotation done, and when the last one was.
    sallyport.dev/rotation: {{ $rotation | quote }}
    sallyport.dev/rotated: {{ $changed | quote }}
type: Opaque
data:
  # One key a line: the first encrypts, all decrypt.
  key: {{ printf "%s\n" (join "\n" $keys) | b64enc }}
{{- end }}
