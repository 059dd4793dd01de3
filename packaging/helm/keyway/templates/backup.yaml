{{- $backup := .Values.backup | default dict }}
{{- $restic := $backup.restic | default dict }}
{{- if $backup.schedule }}
# Saves all keys as of one moment. The chart does not create the claim, so that backups outlive the release.
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "keyway.metadata" (list . "backup" "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 43200
      template:
        metadata:
          labels: {{- include "keyway.labels" (list . "backup") | nindent 12 }}
        spec:
          {{- include "keyway.pod" (list . "backup" .Values.dashboard) | nindent 10 }}
          restartPolicy: Never
          {{- if $restic.secret }}
          # The image of Keyway has no other program, and no certificate authorities.
          initContainers:
            - name: restic
              image: {{ quote $restic.image }}
              {{- include "keyway.restrictions" . | nindent 14 }}
              command: [cp, /usr/bin/restic, /etc/ssl/certs/ca-certificates.crt, /restic]
              resources: {{ toJson .Values.dashboard.resources }}
              volumeMounts:
                - { name: restic, mountPath: /restic }
          {{- end }}
          containers:
            - name: backup
              {{- include "keyway.image" . | nindent 14 }}
              {{- include "keyway.restrictions" . | nindent 14 }}
              args: [admin, keys, save, /backups, --keep={{ $backup.keep | default 7 }}, --best-effort]
              env: {{- include "keyway.adminVariables" . | indent 16 }}
                {{- include "keyway.secrets" (list . (dict "KEYWAY_PRODUCT_AUTH" .Values.auth.serverKey)) | indent 16 }}
                - { name: KEYWAY_CONFIG, value: /etc/keyway/dashboard.toml }
                {{- if $restic.secret }}
                - { name: KEYWAY_BACKUP_THEN, value: "/restic/restic backup --no-cache --cacert /restic/ca-certificates.crt --host keyway" }
              envFrom:
                - secretRef: { name: {{ quote $restic.secret }} }
                {{- end }}
              resources: {{ toJson .Values.dashboard.resources }}
              volumeMounts:
                - { name: backups, mountPath: /backups }
                - { name: settings, mountPath: /etc/keyway, readOnly: true }
                - { name: streams, mountPath: /tmp }
                {{- if $restic.secret }}
                - { name: restic, mountPath: /restic, readOnly: true }
                {{- end }}
                {{- include "keyway.tlsMount" . | indent 16 }}
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ required "backup.schedule needs backup.claim" $backup.claim | quote }} }
            - { name: settings, configMap: { name: {{ include "keyway.name" . }}-dashboard } }
            - { name: streams, emptyDir: {} }
            {{- if $restic.secret }}
            - { name: restic, emptyDir: {} }
            {{- end }}
            {{- include "keyway.tlsVolume" . | indent 12 }}
{{- end }}
