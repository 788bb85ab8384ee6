# For kube-apiserver's --encryption-provider-config. See docs/guides/kubernetes.md.
# If you already have such a file, add the `kms` entry to it and keep its providers.
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms:
          apiVersion: v2
          # Stored with each object, so it cannot change.
          name: twinkeep
          endpoint: unix:///run/twinkeep-agent/root/kms.sock
          timeout: 5s
      # Reads the Secrets that are not encrypted yet. Remove it after you have rewritten them.
      - identity: {}
