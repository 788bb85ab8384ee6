{{- with .Values.console }}
{{- if .enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-console
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "twinkeep.labels" $ | nindent 4 }}
spec:
  # Sessions are kept in memory.
  replicas: 1
  selector:
    matchLabels: {{- include "twinkeep.labels" $ | nindent 6 }}
      app.kubernetes.io/component: console
  template:
    metadata:
      labels: {{- include "twinkeep.labels" $ | nindent 8 }}
        app.kubernetes.io/component: console
    spec:
      {{- include "twinkeep.pod" $ | nindent 6 }}
      containers:
        - name: console
          {{- include "twinkeep.container" $ | nindent 10 }}
          command:
            - twinkeep
            - console
            {{- range include "twinkeep.nodes" $ | fromYamlArray }}
            {{- if eq .role "data" }}
            - --endpoint={{ .zone }}={{ .host }}:7100
            {{- end }}
            {{- end }}
            - --root=/etc/twinkeep/endpoint-root.pem
            - --listen={{ contains ":" $.Values.zones.a.cidr | ternary "[::]" "0.0.0.0" }}:8443
            - {{ required "console.url: give the URL that users open" .url | print "--url=" | quote }}
            - --tls-certificate=/run/secrets/twinkeep/tls.crt
            - --tls-key=/run/secrets/twinkeep/tls.key
            {{- if not .proxyProtocol }}
            - --no-proxy-protocol
            {{- end }}
            {{- range .extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: https, containerPort: 8443 }
          readinessProbe:
            tcpSocket: { port: https }
          resources: {{ toJson .resources }}
          volumeMounts:
            - { name: root, mountPath: /etc/twinkeep, readOnly: true }
            - { name: tls, mountPath: /run/secrets/twinkeep, readOnly: true }
      volumes:
        - name: root
          configMap:
            name: {{ required "console.rootConfigMapName: name a ConfigMap with endpoint-root.pem" .rootConfigMapName | quote }}
        - name: tls
          secret:
            secretName: {{ required "console.tlsSecretName: name a Secret with tls.crt and tls.key" .tlsSecretName | quote }}
            defaultMode: 0440
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-console
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "twinkeep.labels" $ | nindent 4 }}
spec:
  selector: {{- include "twinkeep.labels" $ | nindent 4 }}
    app.kubernetes.io/component: console
  ports:
    - { name: https, port: 443, targetPort: https }
{{- end }}
{{- end }}
