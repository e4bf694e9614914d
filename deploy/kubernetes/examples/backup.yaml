# A backup of the cluster each night, in a volume of its own. The pod runs beside the manager certus-0, because it shares its volume
# and its admin socket. Keep the passphrase elsewhere too: without it the backups are useless.
#
#   (umask 077; openssl rand -base64 24 > backup.pass)
#   kubectl -n certus create secret generic certus-backup --from-file=passphrase=backup.pass
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: certus-backups
  namespace: certus
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 5Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: certus-backup
  namespace: certus
spec:
  schedule: 17 3 * * *
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A pod that cannot start would prevent all later backups.
      activeDeadlineSeconds: 3600
      # As long as a finished pod exists, Kubernetes does not delete the claim of certus-0.
      ttlSecondsAfterFinished: 3600
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels:
                      statefulset.kubernetes.io/pod-name: certus-0
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: localhost/certus:0.2.0
              args:
                - cluster
                - backup
                - /backups
                - --keep=14
                - --data-dir=/var/lib/certus/manager
                - --passphrase-file=/etc/certus-backup/passphrase
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop:
                    - ALL
              resources:
                requests:
                  cpu: 10m
                  memory: 64Mi
              volumeMounts:
                - name: data
                  mountPath: /var/lib/certus
                - name: backups
                  mountPath: /backups
                - name: passphrase
                  mountPath: /etc/certus-backup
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
