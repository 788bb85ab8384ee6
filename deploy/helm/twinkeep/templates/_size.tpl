{{/* `helm upgrade --reuse-values` from an older chart leaves the value unset. */}}
{{- define "twinkeep.size" -}}
{{- .Values.size | default "two-zones" }}
{{- end }}

{{/* Returns the number of pods in each zone that the size uses, as YAML. */}}
{{- define "twinkeep.replicas" -}}
{{- if eq (include "twinkeep.size" .) "two-zones" }}
a: {{ if .Values.keepThirdPod }}3{{ else }}{{ .Values.data.replicas }}{{ end }}
b: {{ .Values.data.replicas }}
w: 1
{{- else }}
a: {{ eq .Values.size "one-zone" | ternary 3 1 }}
{{- end }}
{{- end }}

{{/* Refuses a change of size that would delete the pods of voters. */}}
{{- define "twinkeep.checkSize" -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace .Release.Name }}
{{- $old := .data.size | default "two-zones" }}
{{- $new := include "twinkeep.size" $ }}
{{- $rank := dict "one-node" 1 "one-zone" 2 "two-zones" 3 }}
{{- if lt (get $rank $new) (get $rank $old) }}
{{- fail (printf "size: the release has %s, and %s would delete the pods of its quorum; see docs/reference/helm.md#sizes" $old $new) }}
{{- end }}
{{- if and (eq $old "one-zone") (eq $new "two-zones") (not $.Values.keepThirdPod) }}
{{- fail "keepThirdPod: set it until bootstrap has removed the third node of zone a; see docs/reference/helm.md#sizes" }}
{{- end }}
{{- end }}
{{- end }}
