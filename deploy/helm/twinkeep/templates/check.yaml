{{- if include "twinkeep.checksConfig" . }}
{{- $files := include "twinkeep.configFiles" (list . "a" "b" "w") | fromYaml }}
# Stops an upgrade, before any object changes, if the new image refuses the new configuration.
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-check-config
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "twinkeep.labels" . | nindent 4 }}
    app.kubernetes.io/component: check-config
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- merge $files.annotations .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  {{- include "twinkeep.pod" . | nindent 2 }}
  restartPolicy: Never
  nodeSelector: {{ toJson .Values.nodeSelector }}
  tolerations: {{ toJson .Values.tolerations }}
  containers:
    - name: check-config
      {{- include "twinkeep.container" . | nindent 6 }}
      command:
        - twinkeepd
        - check-config
        {{- range $files.volume.downwardAPI.items }}
        - --config=/etc/twinkeep/{{ .path }}
        {{- end }}
      resources:
        limits: { cpu: 100m, memory: 128Mi }
      volumeMounts:
        - { name: config, mountPath: /etc/twinkeep, readOnly: true }
  volumes:
    - {{ toJson $files.volume }}
{{- end }}
