{{- if .Values.monitoring.enabled }}
{{- $labels := merge (include "twinkeep.labels" . | fromYaml) .Values.monitoring.labels }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{- include "twinkeep.nodeLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 5s
      # The rules and dashboards need these labels.
      relabelings:
        - { targetLabel: job, replacement: twinkeep }
        - { targetLabel: node, sourceLabels: [__meta_kubernetes_pod_name] }
        - { targetLabel: zone, sourceLabels: [__meta_kubernetes_pod_label_twinkeep_zone] }
{{- range list "rules" "alerts" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ toJson $labels }}
spec: {{- $.Files.Get (printf "rules/%s.yml" .) | nindent 2 }}
{{- end }}
{{- end }}
