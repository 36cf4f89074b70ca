{{/* The image of all containers. `make dist` writes image.repository into a release's chart. A checkout's chart has none,
and uses this name. Nobody has published it, so whoever registers it would run as root on the nodes. Nodes therefore never pull it,
unless the user names it. It remains for users who have preloaded an image under it. */}}
{{- define "sallyport.image.unpublished" -}}
ghcr.io/sallyport/sallyport
{{- end }}

{{- define "sallyport.image" -}}
{{- .Values.image.repository | default (include "sallyport.image.unpublished" .) }}
{{- with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{/* Returns a text that is not empty if the user has not given the image's name, so that nodes must not pull it. After
--reuse-values, image.repository can be the unpublished name although the user has named no image at all. */}}
{{- define "sallyport.image.unnamed" -}}
{{- $image := .Values.image }}
{{- $checkouts := printf "%s:0.0.0-dev" (include "sallyport.image.unpublished" .) }}
{{- if or (not $image.repository) (and (not $image.tag) (eq (include "sallyport.image" .) $checkouts)) }}yes{{ end }}
{{- end }}

{{- define "sallyport.image.fields" -}}
image: {{ include "sallyport.image" . }}
imagePullPolicy: {{ if include "sallyport.image.unnamed" . }}Never{{ else }}{{ .Values.image.pullPolicy }}{{ end }}
{{- end }}

{{/* Refuses to replace the user's image with the unpublished one, as a checkout's chart would in an upgrade of a
release's. Called with the root and the agents' container. */}}
{{- define "sallyport.validate.image" -}}
{{- $root := index . 0 }}
{{- $running := (index . 1).image }}
{{- if not (or $root.Values.image.repository (contains (include "sallyport.image.unpublished" $root) $running)) }}
{{- fail (printf "image.repository: the agents run %s, and this chart would replace it with %s, which is not published: upgrade with the packaged chart that you installed, or set image.repository and image.tag" $running (include "sallyport.image" $root)) }}
{{- end }}
{{- end }}
