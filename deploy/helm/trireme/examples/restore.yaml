# Restores a group's backup onto a new volume for its first node; see "Back up and restore" in docs/kubernetes.md.
# Adjust the two claim names, the labels, the size, the storage class and the image to your release. For an encrypted backup in S3,
# use the lines that start with #> too, put its URL in place of /mnt/backup, and remove the volume `backup` and its mount.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-trireme-broker-a-0
  labels: {app.kubernetes.io/instance: trireme, trireme/group: broker-a}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: trireme-restore
  labels: {app.kubernetes.io/instance: trireme}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 3000
    runAsGroup: 3000
    fsGroup: 3000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: trireme:0.3.0
      # To go back in time, add an argument such as "--at=2026-09-03 14:02:10", in the time zone below.
      # If the group uses archiveUrl, add "--archive-url=URL", which needs the credentials too.
      args: [backup, restore, /mnt/backup, --into=/var/lib/trireme/store]
      env:
        - {name: TZ, value: UTC}
        #> - {name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/trireme/credentials}
        #> - {name: TRIREME_BACKUP_KEY_FILE, value: /etc/trireme/backup.key}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backup, mountPath: /mnt, readOnly: true}
        - {name: data, mountPath: /var/lib/trireme}
        #> - {name: secrets, mountPath: /etc/trireme, readOnly: true}
  volumes:
    - {name: backup, persistentVolumeClaim: {claimName: trireme-broker-a-backup}}
    #> - {name: secrets, secret: {secretName: backup}}
    - name: data
      persistentVolumeClaim: {claimName: data-trireme-broker-a-0}
