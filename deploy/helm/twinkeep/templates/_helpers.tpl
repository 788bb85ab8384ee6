{{/* Selects the release's pods. */}}
{{- define "twinkeep.labels" -}}
app.kubernetes.io/name: twinkeep
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects all voters. */}}
{{- define "twinkeep.nodeLabels" -}}
{{ include "twinkeep.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* Lists the nodes as YAML. */}}
{{- define "twinkeep.nodes" -}}
{{- range $zone, $replicas := include "twinkeep.replicas" . | fromYaml }}
{{- range until (int $replicas) }}
{{- $pod := printf "%s-%s-%d" $.Release.Name $zone . }}
- name: {{ $zone }}-{{ . }}
  pod: {{ $pod }}
  zone: {{ $zone }}
  role: {{ eq $zone "w" | ternary "witness" "data" }}
  leaving: {{ and (eq (include "twinkeep.size" $) "two-zones") (ge . (int $.Values.data.replicas)) }}
  host: {{ $pod }}.{{ $.Release.Name }}-nodes.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings of every pod. With those of the container, they meet the Pod Security Standard `restricted`. */}}
{{- define "twinkeep.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise each start would give the group access to the data directory, which the node refuses.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "twinkeep.container" -}}
{{- $repository := required "image.repository: name the repository that you pushed the image to" .Values.image.repository -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion }}
{{- $image := print $repository (hasPrefix "sha256:" $tag | ternary "@" ":") $tag }}
{{- if contains "@sha256:" $repository }}
{{- if .Values.image.tag }}
{{- fail "image.tag: image.repository already has a digest; remove either" }}
{{- end }}
{{- $image = $repository }}
{{- end -}}
image: {{ quote $image }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}
