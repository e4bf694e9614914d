# Continues the cluster with the one manager whose volume is left. No manager may run: follow "Most volumes are lost" in
# docs/kubernetes-managers.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: certus-recover
  namespace: certus
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: recover
          image: localhost/certus:0.2.0
          args:
            - cluster
            - recover
            - --data-dir=/var/lib/certus/manager
            - --yes
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/certus
      volumes:
        - name: data
          persistentVolumeClaim:
            # The volume that is left.
            claimName: data-certus-0
