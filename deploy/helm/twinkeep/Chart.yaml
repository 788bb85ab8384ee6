apiVersion: v2
name: twinkeep
description: A key management service that survives the loss of a zone
type: application
version: 0.6.0-dev
appVersion: 0.6.0-dev
kubeVersion: ">=1.29.0-0"
