# Pods whose certificates kubelet requests and renews. Nothing of Certus runs in them. The service finds its key and its
# certificates in /run/tls/bundle.pem, and the roots in /run/tls/ca.crt.
#
# The managers must admit the service account. In the values of their chart: podCertificates: [default/api=api.default.svc]
apiVersion: v1
kind: ServiceAccount
metadata:
  name: api
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: api
spec:
  replicas: 2
  selector:
    matchLabels:
      app: api
  template:
    metadata:
      labels:
        app: api
    spec:
      serviceAccountName: api
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: api
          image: registry.example.com/api:1.0
          ports:
            - name: https
              containerPort: 8443
              protocol: TCP
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: tls
              mountPath: /run/tls
              readOnly: true
      volumes:
        - name: tls
          projected:
            sources:
              - podCertificate:
                  signerName: certus.certus.svc/pods
                  keyType: ECDSAP256
                  credentialBundlePath: bundle.pem
              # Not by its name: then kubelet notices a new root minutes later.
              - clusterTrustBundle:
                  signerName: certus.certus.svc/pods
                  labelSelector: {}
                  path: ca.crt
---
apiVersion: v1
kind: Service
metadata:
  name: api
spec:
  selector:
    app: api
  ports:
    - name: https
      port: 8443
      targetPort: https
      protocol: TCP
