# The KMS v2 plug-in as a static pod. Set the image, and save this file in /etc/kubernetes/manifests on each control plane host.
# See docs/guides/kubernetes.md.
apiVersion: v1
kind: Pod
metadata:
  name: twinkeep-agent
  namespace: kube-system
spec:
  # The pod network and the cluster's DNS need the API server, which needs this pod.
  hostNetwork: true
  priorityClassName: system-node-critical
  priority: 2000001000
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    # The user of kubeadm's API server, and the owner of the host directories.
    runAsUser: 0
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: agent
      image: registry.example.com/twinkeep:VERSION
      command: [twinkeep, agent, /etc/twinkeep/agent-root.toml]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      livenessProbe:
        httpGet: { host: 127.0.0.1, port: 7111, path: /healthz }
        timeoutSeconds: 5
      resources:
        requests: { cpu: 50m, memory: 64Mi }
      volumeMounts:
        - { name: config, mountPath: /etc/twinkeep/agent-root.toml, readOnly: true }
        - { name: state, mountPath: /var/lib/twinkeep-agent/root }
        - { name: socket, mountPath: /run/twinkeep-agent/root }
  volumes:
    - name: config
      hostPath: { path: /etc/twinkeep/agent-root.toml, type: File }
    - name: state
      hostPath: { path: /var/lib/twinkeep-agent/root, type: Directory }
    - name: socket
      hostPath: { path: /run/twinkeep-agent/root, type: DirectoryOrCreate }
