# The version of the image is that of the chart, unless `tag` names another one.
image:
  repository: localhost/certus
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Three managers survive the loss of one, five the loss of two. After you lower the number, run `certus manager remove` for the others.
replicas: 3

# Name of the cluster, which is part of every identity and cannot be changed. The default is RELEASE.NAMESPACE.
cluster: ""

# Service accounts, as NAMESPACE/NAME, whose pods may join the cluster as workers. For services that others call, add the name of the
# Service, as shop/web=web.shop.svc.
workers: []

# Service accounts, in the same form, whose pods may mount a `podCertificate` of the signer RELEASE.NAMESPACE.svc/pods. This needs
# Kubernetes 1.37, or feature gates from 1.34.
podCertificates: []

# Further options of `certus kubernetes manager`, such as --log=json.
extraArgs: []

# One volume for each manager. 2Gi are enough for 1,000 nodes, 20Gi for 10,000.
storage:
  size: 2Gi
  className: ""

# 10,000 nodes take 600 MiB.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 1Gi

# LoadBalancer also lets ACME clients and operators outside of Kubernetes in. It must not terminate TLS.
service:
  type: ClusterIP
  annotations: {}

# Lets every client reach the managers, but only these peers read their metrics.
networkPolicy:
  enabled: true
  metricsFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring

# For the Prometheus operator. It may select these objects by `labels`.
monitoring:
  serviceMonitor: false
  prometheusRule: false
  labels: {}

nodeSelector: {}
tolerations: []
priorityClassName: ""
