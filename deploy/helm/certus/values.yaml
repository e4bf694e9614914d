# The version of the image is that of the chart, unless `tag` names another one. A `digest`, as sha256:…, pins its content.
image:
  repository: localhost/certus
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Three managers survive the loss of one, five the loss of two.
# Before you lower the number, run `certus manager remove` for each pod that will go: the others may be no majority.
replicas: 3

# Name of the cluster, which is part of every identity and cannot be changed. The default is RELEASE.NAMESPACE.
# It has at most 50 characters.
cluster: ""

# Lets the managers ask Kubernetes whether the pod of a token still exists. Adds a ClusterRole, and restarts no manager.
# Without it, the token of a deleted pod gets certificates until it expires. Turn it off only if you may create no ClusterRole.
tokenReview: true

# Keeps the ConfigMap RELEASE-root, with the pin and the roots, in each namespace whose pods are admitted. Adds a ClusterRole that
# may write ConfigMaps of that name in all namespaces.
publishRoots: false

# Service accounts whose pods may join as workers, as NAMESPACE/NAME, or with the name of their Service: shop/web=web.shop.svc.
# A new list restarts the managers one after another. `certus admit add --service-account` admits pods without a restart.
workers: []

# Service accounts, in the same form, whose pods may mount a `podCertificate` of the signer RELEASE.NAMESPACE.svc/pods. This needs
# Kubernetes 1.37, or feature gates from 1.34.
podCertificates: []

# Further options of `certus kubernetes manager`, such as --log=json.
extraArgs: []

# A Secret of yours, and its key, with a passphrase that encrypts the keys on the volumes.
passphrase:
  secretName: ""
  key: passphrase

# One volume for each manager. 2Gi are enough for 1,000 nodes, 20Gi for 10,000. Kubernetes refuses an upgrade that changes
# these values; docs/kubernetes-managers.md has the steps for larger volumes.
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
  labels: {}
  # As in the spec of a Service. With PreferDualStack it has an address of each family that the cluster has.
  ipFamilyPolicy: ""
  ipFamilies: []
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: ""

# The default name is that of the release. With `create: false` the account must exist; it still gets its Role.
serviceAccount:
  create: true
  name: ""
  annotations: {}

# Leaves out the user and group ids, because OpenShift assigns them. Set it at the installation: the volumes belong to that user.
openshift: false

# Added to the chart's own settings, which meet the Pod Security Standard `restricted`. A null removes an id.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
# The same for the container.
securityContext: {}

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
affinity: {}
# The default spreads the managers over machines and zones, if that is possible.
topologySpreadConstraints: []

podLabels: {}
podAnnotations: {}
# For all objects.
commonLabels: {}
commonAnnotations: {}

# For the container of the manager.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# In the place of the release's name, in all names here and in the manual: `fullnameOverride`, or RELEASE-`nameOverride`. Never change
# them later, because managers with another name have other volumes, and create another cluster.
fullnameOverride: ""
nameOverride: ""

# For the `condition` of a chart that depends on this one. Without such a condition, false is an error.
enabled: true
