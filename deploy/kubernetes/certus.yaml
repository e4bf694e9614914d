# Generated from deploy/helm/certus with its default values.
# Kubelet, which asks for the health at port 7445, needs no rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: certus
      app.kubernetes.io/instance: certus
  policyTypes:
    - Ingress
  ingress:
    - ports:
        - port: managers
          protocol: TCP
        - port: acme
          protocol: TCP
    - ports:
        - port: metrics
          protocol: TCP
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
spec:
  maxUnavailable: 1
  # A manager that is not ready protects nothing: it may be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: certus
      app.kubernetes.io/instance: certus
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
automountServiceAccountToken: false
---
# In this Secret the managers find each other. Keep it as long as the volumes: without it, a manager that has lost its volume
# would create a second cluster. The managers write its data, so it has none here, and an upgrade does not change it.
apiVersion: v1
kind: Secret
metadata:
  name: certus-join
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
  annotations:
    helm.sh/resource-policy: keep
type: Opaque
---
# Gets the token of the first operator.
apiVersion: v1
kind: Secret
metadata:
  name: certus-operator
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
type: Opaque
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: certus.certus-pods
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
rules:
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: certus.certus-pods
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: certus.certus-pods
subjects:
  - kind: ServiceAccount
    name: certus
    namespace: certus
---
# Grant nobody else these rights: who can read or change the first Secret can become a manager.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
    resourceNames:
      - certus-join
      - certus-operator
    verbs:
      - get
      - patch
      - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: certus
subjects:
  - kind: ServiceAccount
    name: certus
    namespace: certus
---
# For all clients.
apiVersion: v1
kind: Service
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
  ports:
    - name: managers
      port: 7443
      targetPort: managers
      protocol: TCP
    - name: acme
      port: 7444
      targetPort: acme
      protocol: TCP
---
# Gives each manager a name. Managers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: certus-peers
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
  ports:
    - name: managers
      port: 7443
      targetPort: managers
      protocol: TCP
    - name: metrics
      port: 9464
      targetPort: metrics
      protocol: TCP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: certus
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
    app.kubernetes.io/version: "0.2.0"
spec:
  serviceName: certus-peers
  replicas: 3
  # All managers start at once, because none is ready before a majority runs. Updates still replace one after another.
  podManagementPolicy: Parallel
  # The volumes have the keys of the cluster.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: certus
      app.kubernetes.io/instance: certus
  template:
    metadata:
      labels:
        app.kubernetes.io/name: certus
        app.kubernetes.io/instance: certus
        app.kubernetes.io/version: "0.2.0"
    spec:
      serviceAccountName: certus
      # For the Secrets, and for the keys that verify the service accounts of workers.
      automountServiceAccountToken: true
      # Variables of the Service `certus` would begin like those of the program.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: certus
              app.kubernetes.io/instance: certus
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: certus
              app.kubernetes.io/instance: certus
      containers:
        - name: manager
          image: localhost/certus:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - kubernetes
            - manager
            - --data-dir=/var/lib/certus/manager
            - --join-secret=$(NAME)-join
            - --operator-secret=$(NAME)-operator
            - --public-name=$(NAME).$(NAMESPACE).svc
            - --advertise=$(POD).$(NAME)-peers.$(NAMESPACE).svc:7443
            - --health-listen=[::]:7445
            - --metrics-listen=[::]:9464
            - --metrics-open
          env:
            - name: NAME
              value: certus
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Otherwise glibc keeps freed memory in each thread's heap, and the manager grows with every burst of joins.
            - name: MALLOC_ARENA_MAX
              value: "1"
          ports:
            - name: managers
              containerPort: 7443
              protocol: TCP
            - name: acme
              containerPort: 7444
              protocol: TCP
            - name: health
              containerPort: 7445
              protocol: TCP
            - name: metrics
              containerPort: 9464
              protocol: TCP
          # A manager that was off for long first copies what it missed.
          startupProbe:
            httpGet:
              path: /health
              port: health
            periodSeconds: 5
            failureThreshold: 60
          # Not /ready: without a majority all managers would be restarted again and again.
          livenessProbe:
            httpGet:
              path: /health
              port: health
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /ready
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/certus
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 2Gi
