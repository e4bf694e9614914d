# A service that only the pods of edge.yaml may call. Its sidecar accepts mutual TLS at port 8443, and forwards it to
# 127.0.0.1:8080. The namespace needs the ConfigMap certus-root: see docs/kubernetes.md.
#
#   certus admit add web --service-account default/web
#   certus kubernetes inject sidecar.yaml --image registry.example.com/certus:0.2.0 | kubectl apply -f -
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  annotations:
    certus/serve: "8080"
    certus/allow: edge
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
      containers:
        # `inject` closes this port with a NetworkPolicy. If the network plugin enforces none, listen on 127.0.0.1.
        - name: web
          image: registry.example.com/web:1.0
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /
              port: http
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
      targetPort: http
