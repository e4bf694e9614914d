# For the load balancer of a cloud, which terminates the TLS of browsers: forwards its requests to the service of
# sidecar.yaml, with mutual TLS.
#
#   certus admit add edge --service-account default/edge
#   certus kubernetes inject edge.yaml --image registry.example.com/certus:0.2.0 | kubectl apply -f -
apiVersion: v1
kind: ServiceAccount
metadata:
  name: edge
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: edge
  annotations:
    # An application that calls from inside its pod has only a port here: 9080=web:8443.
    certus/call: "[::]:8080=web:8443"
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
      containers:
        # The sidecar does all the work, but a pod needs a container.
        - name: pause
          image: registry.k8s.io/pause:3.10
          # The sidecar serves until the load balancer has noticed the pod's end.
          lifecycle:
            preStop:
              sleep:
                seconds: 15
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
        - port: 8080
      from:
        - ipBlock:
            # The subnets of the load balancer, IPv4 or IPv6.
            cidr: 10.0.0.0/24
