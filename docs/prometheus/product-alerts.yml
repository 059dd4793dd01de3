# Alert rules for a product that `keyway dashboard` manages. The Prometheus job must be named `keyway-dashboard`.
# docs/reference/metrics.md describes the metrics.
groups:
  - name: keyway-product
    rules:
      - alert: KeywayDashboardNoLeader
        # Each product that had a dashboard in the last day; the last line is for a site without any.
        expr: >-
          count by (product) (last_over_time(keyway_dashboard_info[1d]))
          unless count by (product) (keyway_dashboard_info and on (instance) keyway_dashboard_leader == 1)
          or on () (sum(keyway_dashboard_leader{job="keyway-dashboard"}) or vector(0)) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No dashboard is the leader"
          description: "Proxies keep serving, but slots cannot change and proxies cannot start. Check that a dashboard runs and reaches the coordinator."
          runbook: "docs/reference/problems.md#no_coordinator"

      - alert: KeywayProductProblem
        expr: keyway_product_problems > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The product of {{ $labels.instance }} has {{ $value }} problems"
          description: "`keyway admin --dashboard ADDR status` shows them, such as a primary that refuses writes or a full disk."
          runbook: "docs/reference/problems.md"

      - alert: KeywayRequestsRefused
        expr: sum by (instance, group) (keyway_product_findings{kind=~"refusing_primary|refused_requests|restarted_primary|lost_primary"}) > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The primary of group {{ $labels.group }} answers, but does not serve its clients"
          description: "`keyway admin --dashboard ADDR status` has the cause and the remedy."
          runbook: "docs/reference/problems.md"

      - alert: KeywayPrimaryNearlyFull
        expr: keyway_product_findings{kind="nearly_full_primary"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The primary of group {{ $labels.group }} uses more than 90% of its maxmemory"
          description: "It cannot evict keys, and refuses writes at 100%. Raise the limit, or add a group and rebalance."
          runbook: "docs/reference/problems.md#nearly_full_primary"

      - alert: KeywayPrimaryFillingUp
        expr: keyway_product_findings{kind="filling_primary"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The primary of group {{ $labels.group }} will be full within six hours"
          description: "It cannot evict keys. `keyway admin keys usage` shows what fills its memory."
          runbook: "docs/reference/problems.md#filling_primary"

      - alert: KeywayFailoverAtRisk
        expr: keyway_product_findings{kind=~"missing_dashboard|silent_member|shared_host|fixed_role|replication_port|too_few_replicas|expected_restore"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The next failover may fail: {{ $labels.kind }}"
          description: "`keyway admin --dashboard ADDR status` has the warning."
          runbook: "docs/reference/problems.md#{{ $labels.kind }}"

      - alert: KeywayPrimaryDown
        expr: keyway_product_server_up{role="primary"} == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The primary {{ $labels.server }} of group {{ $labels.group }} does not answer"
          description: "Requests for its slots fail. Start it again, or promote a replica: `keyway admin --dashboard ADDR promote HOST:PORT`."
          runbook: "docs/reference/problems.md#silent_primary"

      - alert: KeywayPrimaryDead
        expr: keyway_product_primary_dead == 1
        for: 5s
        labels: { severity: critical }
        annotations:
          summary: "The primary {{ $labels.server }} of group {{ $labels.group }} is dead"
          description: "Most dashboards and proxies agree. `keyway admin --dashboard ADDR status` names the replica to promote, and why it does not take over by itself."
          runbook: "docs/reference/problems.md#dead_primary"

      - alert: KeywayFailover
        expr: time() - keyway_product_failover_timestamp_seconds < 3600
        labels: { severity: warning }
        annotations:
          summary: "A replica has replaced the dead primary of group {{ $labels.group }}"
          description: "`keyway admin --dashboard ADDR events` has the servers and the known loss of writes. Start the old primary again: it becomes a replica."
          runbook: "docs/operating/failover.md"

      - alert: KeywayNoReplicaInSync
        expr: keyway_product_in_sync_replicas == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} has no in-sync replica"
          description: "Its writes are unprotected or refused, and no replica takes over by itself. See `keyway admin --dashboard ADDR status`."
          runbook: "docs/reference/problems.md#not_in_sync"

      - alert: KeywayFailoverLostWrites
        expr: keyway_product_failover_lost_bytes > 0 and time() - keyway_product_failover_timestamp_seconds < 3600
        labels: { severity: warning }
        annotations:
          summary: "The failover of group {{ $labels.group }} has lost {{ $value }} bytes of the replication stream"
          description: "`keyway admin --dashboard ADDR events` has the offset and the time of the lost writes."
          runbook: "docs/operating/durability.md"

      - alert: KeywayFailoverLossUnknown
        expr: time() - keyway_product_failover_timestamp_seconds < 3600 unless keyway_product_failover_lost_bytes
        labels: { severity: warning }
        annotations:
          summary: "The failover of group {{ $labels.group }} may have lost writes"
          description: "Nobody has seen the last moment of the old primary. `keyway admin --dashboard ADDR events` has the offset after which writes are lost."
          runbook: "docs/operating/durability.md"

      - alert: KeywayPrimaryLostData
        expr: time() - keyway_product_restart_loss_timestamp_seconds < 3600
        labels: { severity: critical }
        annotations:
          summary: "The primary of group {{ $labels.group }} has returned with less data, and no other server had it"
          description: "`keyway admin --dashboard ADDR events` has the numbers of keys. Only a backup has the others."
          runbook: "docs/reference/problems.md#lost_data"

      - alert: KeywayReplicaDown
        expr: keyway_product_server_up{role="replica"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The replica {{ $labels.server }} of group {{ $labels.group }} does not answer"
          description: "If the primary fails, there may be no other copy of its data."
          runbook: "docs/reference/problems.md#silent_replica"

      - alert: KeywayReplicaNotConnected
        expr: keyway_product_server_up{role="replica"} == 1 unless on (instance, group, server) keyway_product_replica_lag_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The replica {{ $labels.server }} of group {{ $labels.group }} is not connected to its primary"
          description: "It does not receive writes. `keyway admin --dashboard ADDR status` and its log have the reason."
          runbook: "docs/reference/problems.md#disconnected_replica"

      - alert: KeywayWrongRole
        expr: keyway_product_server_role_correct == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server }} is not a {{ $labels.role }}, as group {{ $labels.group }} expects"
          description: "The dashboard has not repaired it. `keyway admin --dashboard ADDR status` has the reason and the remedy."
          runbook: "docs/reference/problems.md#wrong_role"

      - alert: KeywayProxyUnreachable
        expr: keyway_product_proxy_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The dashboard does not reach the proxy {{ $labels.proxy }}"
          description: "Slots cannot change until it answers. If its process has ended, remove it: `keyway admin --dashboard ADDR proxies remove`."
          runbook: "docs/reference/problems.md#silent_proxy"

      - alert: KeywayOfflineSlots
        expr: keyway_product_slots{state="offline"} > 0 and on (instance) keyway_product_groups > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} slots belong to no group"
          description: "Requests for them fail. Assign them to a group."
          runbook: "docs/reference/problems.md#offline_slots"

      - alert: KeywayBackupOld
        expr: keyway_product_backup_age_seconds > 26 * 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last backup of the keys is {{ $value | humanizeDuration }} old"
          description: "Look at the output of the job that runs `keyway admin keys save`."
          runbook: "docs/operating/key-backups.md"

      - alert: KeywayRestoreOld
        expr: keyway_product_restore_age_seconds > 15 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last proven restore of a backup is {{ $value | humanizeDuration }} old"
          description: "Look at the output of the job that runs `keyway admin keys save --weekly-restore`."
          runbook: "docs/operating/key-backups.md"

      - alert: KeywayRestoreMissing
        # By product, and over ten minutes, so that a new leader does not restart the wait.
        expr: >-
          count by (product) (last_over_time(keyway_dashboard_info[10m])
          and on (instance) last_over_time(keyway_product_backup_age_seconds[10m]) < 26 * 3600
          unless on (instance) last_over_time(keyway_product_restore_age_seconds[10m]))
        for: 15d
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.product }} is saved every day, but no restore has ever been proven"
          description: "Run `keyway admin keys check DIRECTORY --load-into HOST:PORT` with an empty server."
          runbook: "docs/operating/key-backups.md"

      - alert: KeywayBackupMissing
        # By product, and over ten minutes, so that a new leader does not restart the wait.
        expr: >-
          count by (product) (last_over_time(keyway_dashboard_info[10m])
          and on (instance) max_over_time(keyway_product_findings{kind="no_backup"}[10m]) > 0)
        for: 26h
        labels: { severity: warning }
        annotations:
          summary: "No scheduled backup of {{ $labels.product }} has ever succeeded"
          description: "Look at the output of the job that runs `keyway admin keys save`."
          runbook: "docs/reference/problems.md#no_backup"

      - alert: KeywayMigrationStuck
        expr: keyway_product_migration_stuck > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The migration from group {{ $labels.source }} to group {{ $labels.target }} makes no progress"
          description: "The page of the dashboard shows the reason. Requests for keys that cannot move fail meanwhile."
          runbook: "docs/reference/problems.md#stalled_migration"
