{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
{{- fail "the release name becomes part of host names: use at most 40 letters, digits and hyphens, starting with a letter" }}
{{- end }}
{{- range $key := list "topologyZone" "cidr" }}
{{- $seen := list }}
{{- range $name, $zone := $.Values.zones }}
{{- $value := required (printf "zones.%s.%s is required; see values.yaml" $name $key) (get $zone $key) }}
{{- if and $value (has $value $seen) }}
{{- fail (printf "zones.%s.%s: each zone needs its own" $name $key) }}
{{- end }}
{{- $seen = append $seen $value }}
{{- end }}
{{- end }}
{{- $nodes := include "twinkeep.nodes" . | fromYamlArray }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "twinkeep.labels" . | nindent 4 }}
data:
  {{- range $node := $nodes }}
  {{- $config := deepCopy (get $.Values .role).config }}
  {{- $generated := dict
    "node" (dict
      "data-dir" "/var/lib/twinkeep/data" "role" .role "zone" .zone
      "vpc" $.Values.vpc "vswitch" (print "vsw-" .zone) "cidr" (get $.Values.zones .zone).cidr
      "client-address" (print .host ":7100") "peer-address" (print .host ":7101"))
    "join" (dict "pass-file" "/var/lib/twinkeep/bootstrap/node.pass")
    "metrics" (dict "address" (print .host ":7102")) }}
  {{- if eq .role "data" }}
  {{- $_ := set $generated "https" (dict "address" (print .host ":7103")) }}
  {{- $service := printf "%s.%s.svc" $.Release.Name $.Release.Namespace }}
  {{- $names := concat (list $service (print $service "." $.Values.clusterDomain)) (dig "api" "dns-names" list $config) }}
  {{- $config = mergeOverwrite $config (dict "api" (dict "dns-names" (uniq $names))) }}
  {{- end }}
  {{- range $section, $table := $generated }}
  {{- range $key, $_ := $table }}
  {{- if hasKey (get $config $section | default dict) $key }}
  {{- fail (printf "%s.config.%s.%s: the chart sets this key; remove it" $node.role $section $key) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{ .pod }}.toml: |
    {{- range $section, $table := mergeOverwrite $config $generated }}
    [{{ $section }}]
    {{- range $key, $value := $table }}
    {{- /* toToml would write the integers of a values file as floats. */}}
    {{ $key }} = {{ toJson $value | replace "{address}" $node.host }}
    {{- end }}
    {{- end }}
  {{- end }}
  cluster.toml: |
    # For `twinkeep cluster bootstrap`. Add [operators]. Node configuration belongs in the chart's values, not here.
    vpc = {{ toJson .Values.vpc }}

    [hosts]
    shell = ["kubectl", "exec", "-i", "-n", "{{ .Release.Namespace }}", "-c", "twinkeepd", "{host}", "--", "sh"]
    config-dir = "/var/lib/twinkeep/bootstrap"
    data-dir = "/var/lib/twinkeep/data"
    start = "touch /var/lib/twinkeep/enabled && sync /var/lib/twinkeep"
    # Stopping the node would also end the shell.
    stop = """
    rm -f /var/lib/twinkeep/enabled
    if grep -qx twinkeepd /proc/1/comm; then echo 'delete pod {host} to stop its node' >&2; exit 1; fi
    """
    logs = "echo see kubectl logs -n {{ .Release.Namespace }} {host}"

    [zones]
    {{- range $name, $zone := .Values.zones }}
    {{ $name }} = { cidr = "{{ .cidr }}" }
    {{- end }}

    [nodes]
    {{- range $nodes }}
    {{ .name }} = { zone = "{{ .zone }}", role = "{{ .role }}", host = "{{ .pod }}", address = "{{ .host }}" }
    {{- end }}
