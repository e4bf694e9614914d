# One Gateway for nodes and for browsers outside of Kubernetes.
#
# Nodes reach the service of sidecar.yaml under web.example.org. For them the gateway does not terminate TLS: both sides still see
# the certificate of the other one. The name in the TLS handshake leads to the service. A peer with `id: by-name` sends it:
#
#   peers:
#     - id: by-name
#       transport: tcp
#       address: web.example.org:443
#       listen: 127.0.0.1:9080
#
# So the pods need this name in their certificates too:
#
#   certus admit add web --service-account default/web --san web.example.org --replace
#
# Browsers reach the same service under www.example.org. For them the gateway terminates TLS, with the certificate of
# lets-encrypt.yaml. edge.yaml forwards their requests with mutual TLS: let the pods of the gateway through its NetworkPolicy.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: public
spec:
  gatewayClassName: example
  listeners:
    # For the challenges of Let's Encrypt.
    - name: http
      port: 80
      protocol: HTTP
    - name: mtls
      port: 443
      protocol: TLS
      hostname: web.example.org
      tls:
        mode: Passthrough
    - name: https
      port: 443
      protocol: HTTPS
      hostname: www.example.org
      tls:
        mode: Terminate
        certificateRefs:
          - name: www-tls
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata:
  name: web
spec:
  parentRefs:
    - name: public
      sectionName: mtls
  hostnames:
    - web.example.org
  rules:
    - backendRefs:
        - name: web
          port: 8443
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: www
spec:
  parentRefs:
    - name: public
      sectionName: https
  hostnames:
    - www.example.org
  rules:
    - backendRefs:
        - name: edge
          port: 8080
