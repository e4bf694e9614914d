# For the load balancer of a cloud, which terminates the TLS of browsers: forwards its requests to the service of
# sidecar.yaml, with mutual TLS.
#
# The managers must admit the service account, and the pods need the ConfigMap certus-root, as in sidecar.yaml. In the values of the
# chart: workers: [default/edge]
apiVersion: v1
kind: ServiceAccount
metadata:
  name: edge
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: edge-certus
data:
  certus.yaml: |
    managers: [certus.certus.svc:7443]
    peers:
      - name: web
        id: by-name
        transport: tcp
        address: web.default.svc:8443
        listen: "[::]:8080"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: edge
spec:
  replicas: 2
  selector:
    matchLabels:
      app: edge
  template:
    metadata:
      labels:
        app: edge
    spec:
      serviceAccountName: edge
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: certus
          image: localhost/certus:0.1.0
          args:
            - worker
            - start
            - --config=/etc/certus/certus.yaml
            - --pin=$(PIN)
            - --service-account-token=/run/certus/token
            - --data-dir=/var/lib/certus/worker
            - --health-listen=[::]:7445
          env:
            - name: PIN
              valueFrom:
                configMapKeyRef:
                  name: certus-root
                  key: pin
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
            - name: health
              containerPort: 7445
              protocol: TCP
          readinessProbe:
            httpGet:
              path: /ready
              port: health
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          resources:
            requests:
              cpu: 20m
              memory: 32Mi
          volumeMounts:
            - name: config
              mountPath: /etc/certus
              readOnly: true
            - name: token
              mountPath: /run/certus
              readOnly: true
            - name: identity
              mountPath: /var/lib/certus
      volumes:
        - name: config
          configMap:
            name: edge-certus
        - name: token
          projected:
            sources:
              - serviceAccountToken:
                  audience: certus
                  path: token
        - name: identity
          emptyDir:
            medium: Memory
---
apiVersion: v1
kind: Service
metadata:
  name: edge
spec:
  selector:
    app: edge
  ports:
    - name: http
      port: 8080
      targetPort: http
      protocol: TCP
---
# Who reaches port 8080 reaches the service. So only the load balancer may.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: edge
spec:
  podSelector:
    matchLabels:
      app: edge
  policyTypes:
    - Ingress
  ingress:
    - ports:
        - port: http
          protocol: TCP
      from:
        - ipBlock:
            # The subnets of the load balancer, IPv4 or IPv6.
            cidr: 10.0.0.0/24
