# Gives each node its host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "twinkeep.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Sealed nodes are not ready, but they vote.
  publishNotReadyAddresses: true
  selector: {{- include "twinkeep.nodeLabels" . | nindent 4 }}
  ports:
    - { name: peer, port: 7101 }
---
# The unsealed data nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "twinkeep.labels" . | nindent 4 }}
spec:
  selector: {{- include "twinkeep.nodeLabels" . | nindent 4 }}
    twinkeep/role: data
  ports:
    - { name: grpc, port: 7100, appProtocol: tls }
    - { name: https, port: 7103 }
