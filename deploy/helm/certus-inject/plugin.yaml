# `certus kubernetes inject` as a post-renderer of Helm 4. It needs `certus` on the PATH.
#
#   helm plugin install deploy/helm/certus-inject
#   helm install web ./web --post-renderer certus-inject --post-renderer-args --image=registry.example.com/certus:0.2.0
apiVersion: v1
type: postrenderer/v1
name: certus-inject
version: 0.2.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - command: certus
      args: [kubernetes, inject]
