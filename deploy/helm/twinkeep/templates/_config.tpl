{{/* Renders twinkeepd.toml. Takes a list of the root context and a node. */}}
{{- define "twinkeep.config" -}}
{{- $root := first . }}
{{- $known := $root.Files.Lines "config-keys.txt" }}
{{- with $node := last . }}
{{- $config := deepCopy (get $root.Values .role).config }}
{{- $generated := dict
  "node" (dict
    "data-dir" "/var/lib/twinkeep/data" "role" .role "zone" .zone
    "vpc" $root.Values.vpc "vswitch" (print "vsw-" .zone) "cidr" (get $root.Values.zones .zone).cidr
    "client-address" (print .host ":7100") "peer-address" (print .host ":7101"))
  "join" (dict "pass-file" "/var/lib/twinkeep/bootstrap/node.pass")
  "metrics" (dict "address" (print .host ":7102")) }}
{{- if eq .role "data" }}
{{- $_ := set $generated "https" (dict "address" (print .host ":7103")) }}
{{- $service := printf "%s.%s.svc" $root.Release.Name $root.Release.Namespace }}
{{- $names := concat (list $service (print $service "." $root.Values.clusterDomain)) (dig "api" "dns-names" list $config) }}
{{- $config = mergeOverwrite $config (dict "api" (dict "dns-names" (uniq $names))) }}
{{- end }}
{{- range $section, $table := $generated }}
{{- range $key, $_ := $table }}
{{- if hasKey (get $config $section | default dict) $key }}
{{- fail (printf "%s.config.%s.%s: the chart sets this key; remove it" $node.role $section $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $section, $table := mergeOverwrite $config $generated }}
[{{ $section }}]
{{- range $key, $value := $table }}
{{- if and (include "twinkeep.checksConfig" $root) (not (has (print $section "." $key) $known)) }}
{{- fail (printf "%s.config.%s.%s: unknown key; see docs/reference/configuration.md" $node.role $section $key) }}
{{- end }}
{{- /* toToml would write the integers of a values file as floats. */}}
{{ $key }} = {{ toJson $value | replace "{address}" $node.host }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* `helm upgrade --reuse-values` from an older chart leaves the value unset. */}}
{{- define "twinkeep.checksConfig" -}}
{{- if ne (toString .Values.checkConfig) "false" }}true{{ end }}
{{- end }}

{{/*
Returns the `annotations` and the `volume` that give a pod the configuration files of some zones. Unlike a ConfigMap,
annotations do not change under a running pod. Takes a list of the root context and the zones.
*/}}
{{- define "twinkeep.configFiles" -}}
{{- $root := first . }}
{{- $annotations := dict }}
{{- $items := list }}
{{- range include "twinkeep.nodes" $root | fromYamlArray }}
{{- if has .zone (rest $) }}
{{- $key := print "twinkeep/config-" .name }}
{{- $_ := include "twinkeep.config" (list $root .) | trim | printf "%s\n" | set $annotations $key }}
{{- $field := dict "fieldPath" (printf "metadata.annotations['%s']" $key) }}
{{- $items = append $items (dict "path" (print .pod ".toml") "fieldRef" $field) }}
{{- end }}
{{- end }}
annotations: {{ toJson $annotations }}
volume: { name: config, downwardAPI: { items: {{ toJson $items }} } }
{{- end }}
