{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
{{- fail "the release name becomes part of host names: use at most 40 letters, digits and hyphens, starting with a letter" }}
{{- end }}
{{- include "twinkeep.checkZones" . }}
{{- include "twinkeep.checkSize" . }}
{{- $nodes := include "twinkeep.nodes" . | fromYamlArray }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "twinkeep.labels" . | nindent 4 }}
data:
  size: {{ include "twinkeep.size" . }}
  cluster.toml: |
    # For `twinkeep cluster bootstrap`. Add [operators]. Node configuration belongs in the chart's values, not here.
    # Choose a backup, and allow its server in the chart's values. "none" loses every key with the volumes.
    # backup = "s3://BUCKET/PREFIX?region=REGION"
    vpc = {{ toJson .Values.vpc }}

    [hosts]
    shell = ["kubectl", "exec", "-i", "-n", "{{ .Release.Namespace }}", "-c", "twinkeepd", "{host}", "--", "sh"]
    config-dir = "/var/lib/twinkeep/bootstrap"
    data-dir = "/var/lib/twinkeep/data"
    start = "touch /var/lib/twinkeep/enabled && sync /var/lib/twinkeep"
    reconfigure = false
    # Stopping the node would also end the shell.
    stop = """
    rm -f /var/lib/twinkeep/enabled
    if grep -qx twinkeepd /proc/1/comm; then echo 'delete pod {host} to stop its node' >&2; exit 1; fi
    """
    logs = "echo see kubectl logs -n {{ .Release.Namespace }} {host}"

    [zones]
    {{- range $name, $_ := include "twinkeep.replicas" . | fromYaml }}
    {{ $name }} = { cidr = "{{ (get $.Values.zones $name).cidr }}" }
    {{- end }}

    [nodes]
    {{- range $nodes }}
    {{- if not .leaving }}
    {{ .name }} = { zone = "{{ .zone }}", role = "{{ .role }}", host = "{{ .pod }}", address = "{{ .host }}" }
    {{- end }}
    {{- end }}
