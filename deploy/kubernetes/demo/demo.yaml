# A web service that callers reach with a token instead of a certificate.
#
#   kubectl apply -f deploy/kubernetes/demo/demo.yaml
#   kubectl wait --for=condition=complete --timeout=5m job/demo-publish
#   kubectl rollout status deployment/demo
#   deploy/kubernetes/demo/demo.sh
#
# The Job demo-ca creates a CA in the Secret demo-ca. With this CA the pods of the service create their certificates. The Job
# demo-publish writes what callers need: the root to the ConfigMap demo-trust, and a token to the Secret demo-token. The token is
# valid for a day. For another one, delete the Job demo-publish, and apply this file again.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: demo-publish
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: demo-publish
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
    resourceNames:
      - demo-ca
      - demo-token
    verbs:
      - create
      - patch
  - apiGroups:
      - ""
    resources:
      - configmaps
    resourceNames:
      - demo-trust
    verbs:
      - create
      - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: demo-publish
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: demo-publish
subjects:
  - kind: ServiceAccount
    name: demo-publish
---
apiVersion: batch/v1
kind: Job
metadata:
  name: demo-ca
spec:
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: demo-publish
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: ca
          image: localhost/certus:0.2.0
          args:
            - ca
            - init
            - --preset=mesh
            - --cn=Demo CA
            - --output-dir=/new/ca
          securityContext: &container
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts: &new
            - name: new
              mountPath: /new
        # Signs the tokens.
        - name: key
          image: localhost/certus:0.2.0
          args:
            - key
            - new
            - --out=/new/jwt.key
          securityContext: *container
          volumeMounts: *new
      containers:
        - name: publish
          image: localhost/certus:0.2.0
          args:
            - kubernetes
            - publish
            - --secret=demo-ca/ca.crt=/new/ca/ca.crt
            - --secret=demo-ca/ca.key=/new/ca/ca.key
            - --secret=demo-ca/jwt.key=/new/jwt.key
          securityContext: *container
          volumeMounts: *new
      volumes:
        - name: new
          emptyDir:
            medium: Memory
---
apiVersion: batch/v1
kind: Job
metadata:
  name: demo-publish
spec:
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: demo-publish
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: token
          image: localhost/certus:0.2.0
          args:
            - jwt
            - create
            - --key=/ca/jwt.key
            - --issuer=demo
            - --subject=visitor
            - --audience=web
            - --lifetime=24h
            - --out=/tokens/visitor.jwt
          securityContext: &container
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts: &files
            - name: ca
              mountPath: /ca
              readOnly: true
            - name: tokens
              mountPath: /tokens
      containers:
        - name: publish
          image: localhost/certus:0.2.0
          args:
            - kubernetes
            - publish
            - --config-map=demo-trust/ca.crt=/ca/ca.crt
            - --secret=demo-token/token=/tokens/visitor.jwt
          securityContext: *container
          volumeMounts: *files
      volumes:
        # The pod waits until the Job demo-ca has created it.
        - name: ca
          secret:
            secretName: demo-ca
            defaultMode: 0400
        - name: tokens
          emptyDir:
            medium: Memory
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: demo
data:
  certus.yaml: |
    tls: {cert: /certs/tls.crt, key: /certs/tls.key, mtls: false}
    listeners:
      - transport: h2
        address: "[::]:8443"
        forward: 127.0.0.1:8080
        bearer: {keys: /certs/jwt.json, issuer: demo, audience: web}
        allow: jwt:visitor
  index.html: |
    Hello from a pod behind Certus.
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: demo
spec:
  replicas: 2
  selector:
    matchLabels:
      app: demo
  template:
    metadata:
      labels:
        app: demo
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: certificate
          image: localhost/certus:0.2.0
          # Renews the certificate as long as the pod lives.
          restartPolicy: Always
          args:
            - ca
            - init-container
            - --out=/certs
            - --service=demo
            - --namespace=$(NAMESPACE)
            - --ca=/ca
            - --jwt
            - --keep
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          startupProbe:
            exec:
              command:
                - certus
                - cert
                - info
                - /certs/tls.crt
            periodSeconds: 1
            failureThreshold: 60
          securityContext: &container
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: ca
              mountPath: /ca
              readOnly: true
            - name: certs
              mountPath: /certs
      containers:
        - name: certus
          image: localhost/certus:0.2.0
          args:
            - agent
            - start
            - --config=/etc/certus/certus.yaml
            - --data-dir=/var/lib/certus/agent
            - --health-listen=[::]:7445
          ports:
            - name: https
              containerPort: 8443
              protocol: TCP
            - name: health
              containerPort: 7445
              protocol: TCP
          readinessProbe:
            httpGet:
              path: /ready
              port: health
          securityContext: *container
          volumeMounts:
            - name: config
              mountPath: /etc/certus
              readOnly: true
            - name: certs
              mountPath: /certs
              readOnly: true
            - name: identity
              mountPath: /var/lib/certus
        # Other pods reach it through Certus only, because it listens on loopback.
        - name: web
          image: docker.io/library/python:3.13-alpine
          command:
            - python3
            - -m
            - http.server
            - --bind=127.0.0.1
            - --directory=/web
            - "8080"
          securityContext: *container
          volumeMounts:
            - name: web
              mountPath: /web
              readOnly: true
      volumes:
        - name: ca
          secret:
            secretName: demo-ca
            defaultMode: 0400
        - name: certs
          emptyDir:
            medium: Memory
        - name: config
          configMap:
            name: demo
        - name: identity
          emptyDir:
            medium: Memory
        - name: web
          configMap:
            name: demo
            items:
              - key: index.html
                path: index.html
---
apiVersion: v1
kind: Service
metadata:
  name: demo
spec:
  # demo.sh calls it from outside of the cluster.
  type: NodePort
  selector:
    app: demo
  ports:
    - name: https
      port: 8443
      targetPort: https
      protocol: TCP
