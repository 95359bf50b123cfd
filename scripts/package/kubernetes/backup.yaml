# Saves a backup every hour, and keeps the newest 24. Give it a credential,
# and name this file in kustomization.yaml:
#
#   tenure credential create --role admin --name backup --out backup.credential
#   kubectl --namespace tenure create secret generic tenure-backup \
#     --from-file=backup.credential --from-file=cluster/ca.crt
apiVersion: batch/v1
kind: CronJob
metadata:
  name: tenure-backup
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would keep all later ones from starting.
      activeDeadlineSeconds: 3420
      template:
        metadata:
          labels:
            # Not the label of the nodes, which the services select.
            app.kubernetes.io/name: tenure-backup
        spec:
          restartPolicy: Never
          # Kubernetes deletes a pod that is running at its job's deadline, and the log with it.
          activeDeadlineSeconds: 3300
          automountServiceAccountToken: false
          enableServiceLinks: false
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
              image: tenure
              args: ["backup", "save", "/backup", "--keep=24"]
              env:
                - name: TENURE_ENDPOINTS
                  value: tenure.tenure.svc:7701
                - name: TENURE_CA
                  value: /etc/tenure/ca.crt
                - name: TENURE_CREDENTIAL_FILE
                  value: /etc/tenure/backup.credential
              resources:
                requests:
                  cpu: 100m
                  memory: 128Mi
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - name: backup
                  mountPath: /backup
                - name: access
                  mountPath: /etc/tenure
          volumes:
            - name: backup
              persistentVolumeClaim:
                claimName: tenure-backup
            - name: access
              secret:
                secretName: tenure-backup
                defaultMode: 288 # 0440
---
# Room for 25 backups of 6 GB. Choose a storage class that does not fail together with the nodes' disks.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tenure-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 150Gi
