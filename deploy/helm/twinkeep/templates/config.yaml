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
  {{- /* Pods that the chart of 0.3.0 created read these files. */}}
  {{- range $nodes }}
  {{ .pod }}.toml: | {{- include "twinkeep.config" (list $ .) | trim | nindent 4 }}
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
