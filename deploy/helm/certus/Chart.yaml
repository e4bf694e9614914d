apiVersion: v2
name: certus
description: A private certificate authority in three managers, which replicate each other
type: application
# Both are the version of the binary.
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"
