{{- range $name, $replicas := include "twinkeep.replicas" . | fromYaml }}
{{- $zone := get $.Values.zones $name }}
{{- $isData := ne $name "w" }}
{{- $role := ternary "data" "witness" $isData }}
{{- $values := get $.Values $role }}
{{- $files := include "twinkeep.configFiles" (list $ $name) | fromYaml }}
{{- include "twinkeep.checkStorage" (list $ $name $role) }}
{{- /* The metrics port shares no connections or threads with callers. */}}
{{- $alive := "httpGet: { scheme: HTTP, port: metrics, path: /healthz }" }}
{{- $ready := replace "/healthz" "/readyz" $alive }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "twinkeep.labels" $ | nindent 4 }}
spec:
  serviceName: {{ $.Release.Name }}-nodes
  replicas: {{ $replicas }}
  # A sealed node is not ready, and must not delay the others.
  podManagementPolicy: Parallel
  # The StatefulSets would roll at the same time and lose the quorum.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{- include "twinkeep.nodeLabels" $ | nindent 6 }}
      twinkeep/zone: {{ $name }}
  template:
    metadata:
      labels: {{- include "twinkeep.nodeLabels" $ | nindent 8 }}
        twinkeep/zone: {{ $name }}
        twinkeep/role: {{ $role }}
      annotations: {{- merge $files.annotations $.Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "twinkeep.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: 60
      priorityClassName: {{ quote $.Values.priorityClassName }}
      nodeSelector: {{ merge (dict "topology.kubernetes.io/zone" $zone.topologyZone) $.Values.nodeSelector | toJson }}
      tolerations: {{ toJson $.Values.tolerations }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "twinkeep.nodeLabels" $ | nindent 18 }}
      containers:
        - name: twinkeepd
          {{- include "twinkeep.container" $ | nindent 10 }}
          command:
            - sh
            - -c
            - |
              trap exit TERM
              enabled=/var/lib/twinkeep/enabled
              [ -e $enabled ] || echo "waiting for $enabled, which 'twinkeep cluster bootstrap' creates"
              until [ -e $enabled ]; do sleep 1; done
              exec twinkeepd run --config "/etc/twinkeep/$POD_NAME.toml"
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- if $values.secretName }}
            - { name: CREDENTIALS_DIRECTORY, value: /run/secrets/twinkeep }
            {{- end }}
          ports:
            - { name: peer, containerPort: 7101 }
            - { name: metrics, containerPort: 7102 }
            {{- if $isData }}
            - { name: grpc, containerPort: 7100 }
            - { name: https, containerPort: 7103 }
            {{- end }}
          # A new node waits for the operators' approvals, which can take days.
          startupProbe:
            {{ $alive }}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 1000000
          # A restart seals the node, so this allows five minutes.
          livenessProbe:
            {{ $alive }}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 10
          readinessProbe:
            {{ $ready }}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/twinkeep }
            - { name: config, mountPath: /etc/twinkeep, readOnly: true }
            {{- if $values.secretName }}
            - { name: secret, mountPath: /run/secrets/twinkeep, readOnly: true }
            {{- end }}
      volumes:
        - {{ toJson $files.volume }}
        {{- with $values.secretName }}
        - name: secret
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ $values.storage }} } }
{{- end }}
---
# One budget for all voters, because they share one quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "twinkeep.labels" . | nindent 4 }}
spec:
  minAvailable: {{ sub (include "twinkeep.nodes" . | fromYamlArray | len) 1 }}
  selector:
    matchLabels: {{- include "twinkeep.nodeLabels" . | nindent 6 }}
