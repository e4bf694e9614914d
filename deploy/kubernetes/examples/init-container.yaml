# Certificates from a CA in a Secret, without managers. All pods mount the same CA, so they trust each other.
#
#   certus ca init --cn "Example services" --output-dir ca
#   kubectl create secret generic web-ca --from-file=ca/ca.crt --from-file=ca/intermediate.crt --from-file=ca/intermediate.key
#
# The certificate is for the names of the Service. For the pods of a StatefulSet, add --headless.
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
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        # The service can read the key in the volume, also as another user.
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: certificate
          image: localhost/certus:0.2.0
          # Renews the certificate as long as the pod lives. Without this line and --keep it runs once.
          restartPolicy: Always
          args:
            - ca
            - init-container
            - --out=/certs
            - --service=web
            - --namespace=$(NAMESPACE)
            - --ca=/ca
            - --keep
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          # The service starts when there is a certificate.
          startupProbe:
            exec:
              command:
                - certus
                - cert
                - info
                - /certs/tls.crt
            periodSeconds: 1
            failureThreshold: 60
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
          volumeMounts:
            - name: ca
              mountPath: /ca
              readOnly: true
            - name: certs
              mountPath: /certs
      containers:
        - name: web
          image: registry.example.com/web:1.0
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
            # tls.crt, tls.key and ca.crt
            - name: certs
              mountPath: /certs
              readOnly: true
      volumes:
        - name: ca
          secret:
            secretName: web-ca
            defaultMode: 0400
        - name: certs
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
    - name: https
      port: 8443
      targetPort: https
      protocol: TCP
