# Pods that join the cluster with the token of their service account. The sidecar accepts mutual TLS at port 8443, and forwards it
# to the service, which listens on 127.0.0.1:8080. The key is created in the pod and stays in memory.
#
# The managers must admit the service account. In the values of their chart: workers: [default/web=web.default.svc]
# The pods verify the managers by the cluster's root, whose hash is in the Secret of the managers:
#
#   pin=$(kubectl -n certus get secret certus-join -o jsonpath='{.data.root}' | base64 -d)
#   kubectl create configmap certus-root --from-literal=pin=$pin --dry-run=client -o yaml | kubectl apply -f -
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: web-certus
data:
  certus.yaml: |
    managers: [certus.certus.svc:7443]
    listeners:
      - name: web
        transport: tcp
        address: "[::]:8443"
        forward: 127.0.0.1:8080
        allow: spiffe://certus.certus/worker/*
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      serviceAccountName: web
      # The sidecar has a token of its own, which is of no use for the API server.
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: certus
          image: localhost/certus:0.1.0
          # Starts before the service, and stops after it.
          restartPolicy: Always
          args:
            - worker
            - start
            - --config=/etc/certus/certus.yaml
            - --pin=$(PIN)
            - --service-account-token=/run/certus/token
            # Below the volume, because every user can change the root of an emptyDir.
            - --data-dir=/var/lib/certus/worker
            - --health-listen=[::]:7445
          env:
            - name: PIN
              valueFrom:
                configMapKeyRef:
                  name: certus-root
                  key: pin
          ports:
            - name: mtls
              containerPort: 8443
              protocol: TCP
            - name: health
              containerPort: 7445
              protocol: TCP
          startupProbe:
            httpGet:
              path: /ready
              port: health
            periodSeconds: 1
            failureThreshold: 120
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
      containers:
        - name: web
          image: registry.example.com/web:1.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
      volumes:
        - name: config
          configMap:
            name: web-certus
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
  name: web
spec:
  selector:
    app: web
  ports:
    - name: mtls
      port: 8443
      targetPort: mtls
      protocol: TCP
