# A pod for `kubectl cp` to and from the volume of backup.yaml. That command needs tar, which the image of Certus does not have.
# Delete the pod afterwards: while it runs, no backup on another machine can mount the volume.
apiVersion: v1
kind: Pod
metadata:
  name: certus-backup-files
  namespace: certus
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: files
      image: docker.io/library/busybox:1.37
      command:
        - sleep
        - "3600"
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop:
            - ALL
      volumeMounts:
        - name: backups
          mountPath: /backups
  volumes:
    - name: backups
      persistentVolumeClaim:
        claimName: certus-backups
