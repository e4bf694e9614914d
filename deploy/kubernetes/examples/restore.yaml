# Restores a backup of backup.yaml into a new volume for the manager certus-0. No manager may run: follow "All volumes are lost" in
# docs/kubernetes-managers.md. Afterwards delete only the Job, because the claim has the cluster.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-certus-0
  namespace: certus
  labels:
    app.kubernetes.io/name: certus
    app.kubernetes.io/instance: certus
spec:
  # Use the size and the storageClassName of your release.
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 2Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: certus-restore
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
        - name: restore
          image: localhost/certus:0.2.0
          args:
            - cluster
            - restore
            # The newest backup in this directory. Name a file for another one.
            - /backups
            - --data-dir=/var/lib/certus/manager
            - --passphrase-file=/etc/certus-backup/passphrase
            # If the managers had a passphrase:
            # - --unlock-file=/etc/certus-passphrase/passphrase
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
            - name: backups
              mountPath: /backups
              readOnly: true
            - name: passphrase
              mountPath: /etc/certus-backup
              readOnly: true
            - name: unlock
              mountPath: /etc/certus-passphrase
              readOnly: true
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-certus-0
        - name: backups
          persistentVolumeClaim:
            claimName: certus-backups
        - name: passphrase
          secret:
            secretName: certus-backup
            defaultMode: 0400
        - name: unlock
          secret:
            secretName: certus-passphrase
            defaultMode: 0400
            optional: true
