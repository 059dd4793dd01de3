# Tests of the alert rules, for `promtool test rules`.
rule_files: [../docs/prometheus/alerts.yml, ../docs/prometheus/product-alerts.yml]
tests:
  - name: the leader of one product does not hide that others have none
    interval: 1m
    input_series:
      - { series: 'keyway_dashboard_info{instance="a", product="led"}', values: 1+0x10 }
      - { series: 'keyway_dashboard_leader{instance="a", job="keyway-dashboard"}', values: 1+0x10 }
      - { series: 'keyway_dashboard_info{instance="b", product="waiting"}', values: 1+0x10 }
      - { series: 'keyway_dashboard_leader{instance="b", job="keyway-dashboard"}', values: 0+0x10 }
      - { series: 'keyway_dashboard_info{instance="c", product="stopped"}', values: 1 stale }
    promql_expr_test:
      - expr: count by (product) (ALERTS{alertname="KeywayDashboardNoLeader", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{product="waiting"}', value: 1 }
          - { labels: '{product="stopped"}', value: 1 }

  - name: a backup that never succeeds has an alert, whichever dashboard leads
    interval: 1m
    input_series:
      - { series: 'keyway_dashboard_info{instance="a", product="one"}', values: 1+0x1700 }
      - { series: 'keyway_dashboard_info{instance="b", product="one"}', values: 1+0x1700 }
      - { series: 'keyway_product_findings{instance="a", kind="no_backup"}', values: 1+0x800 stale }
      - { series: 'keyway_product_findings{instance="b", kind="no_backup"}', values: _x803 1+0x897 }
    promql_expr_test:
      - expr: count by (product) (ALERTS{alertname="KeywayBackupMissing", alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: count by (product) (ALERTS{alertname="KeywayBackupMissing", alertstate="firing"})
        eval_time: 27h
        exp_samples: [{ labels: '{product="one"}', value: 1 }]

  - name: daily backups without any proven restore have an alert
    interval: 5m
    input_series:
      - { series: 'keyway_dashboard_info{instance="a", product="untried"}', values: 1+0x4400 }
      - { series: 'keyway_product_backup_age_seconds{instance="a"}', values: 9+0x4400 }
      - { series: 'keyway_dashboard_info{instance="b", product="proven"}', values: 1+0x4400 }
      - { series: 'keyway_product_backup_age_seconds{instance="b"}', values: 9+0x4400 }
      - { series: 'keyway_product_restore_age_seconds{instance="b"}', values: 9+0x4400 }
    promql_expr_test:
      - expr: count by (product) (ALERTS{alertname="KeywayRestoreMissing", alertstate="firing"})
        eval_time: 361h
        exp_samples: [{ labels: '{product="untried"}', value: 1 }]

  - name: each problem has an alert, and a harmless warning has none
    interval: 1m
    input_series:
      - { series: 'keyway_product_problems', values: 1+0x10 }
      - { series: 'keyway_product_findings{kind="refusing_primary", group="1"}', values: 1+0x10 }
      - { series: 'keyway_product_findings{kind="nearly_full_primary"}', values: 1+0x10 }
      - { series: 'keyway_product_findings{kind="missing_dashboard"}', values: 2+0x10 }
      - { series: 'keyway_product_findings{kind="silent_member"}', values: 1+0x10 }
      - { series: 'keyway_product_findings{kind="no_replica"}', values: 1+0x10 }
      - { series: 'keyway_coordinator_connected', values: 0+0x10 }
      - { series: 'keyway_product_server_up{role="primary", server="a"}', values: 0+0x10 }
      - { series: 'keyway_product_server_up{role="replica", server="b"}', values: 0+0x10 }
      - { series: 'keyway_product_server_up{role="replica", server="c"}', values: 1+0x10 }
      - { series: 'keyway_product_primary_dead', values: 1+0x10 }
      - { series: 'keyway_product_failover_timestamp_seconds{group="1"}', values: 1+0x10 }
      - { series: 'keyway_product_failover_timestamp_seconds{group="2"}', values: 1+0x10 }
      - { series: 'keyway_product_failover_lost_bytes{group="1"}', values: 9+0x10 }
      - { series: 'keyway_product_restart_loss_timestamp_seconds', values: 1+0x10 }
      - { series: 'keyway_product_server_role_correct', values: 0+0x10 }
      - { series: 'keyway_product_proxy_up', values: 0+0x10 }
      - { series: 'keyway_product_groups', values: 2+0x10 }
      - { series: 'keyway_product_slots{state="offline"}', values: 5+0x10 }
      - { series: 'keyway_product_migration_stuck', values: 1+0x10 }
      - { series: 'keyway_product_backup_age_seconds', values: 100000+60x10 }
      - { series: 'keyway_product_in_sync_replicas{group="1"}', values: 0+0x10 }
      - { series: 'keyway_product_in_sync_replicas{group="2"}', values: 1+0x10 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="KeywayDashboardNoLeader"}', value: 1 }
          - { labels: '{alertname="KeywayProductProblem"}', value: 1 }
          - { labels: '{alertname="KeywayRequestsRefused"}', value: 1 }
          - { labels: '{alertname="KeywayPrimaryNearlyFull"}', value: 1 }
          - { labels: '{alertname="KeywayFailoverAtRisk"}', value: 2 }
          - { labels: '{alertname="KeywayCoordinatorLost"}', value: 1 }
          - { labels: '{alertname="KeywayPrimaryDown"}', value: 1 }
          - { labels: '{alertname="KeywayReplicaDown"}', value: 1 }
          - { labels: '{alertname="KeywayReplicaNotConnected"}', value: 1 }
          - { labels: '{alertname="KeywayPrimaryDead"}', value: 1 }
          - { labels: '{alertname="KeywayFailover"}', value: 2 }
          - { labels: '{alertname="KeywayFailoverLostWrites"}', value: 1 }
          - { labels: '{alertname="KeywayFailoverLossUnknown"}', value: 1 }
          - { labels: '{alertname="KeywayPrimaryLostData"}', value: 1 }
          - { labels: '{alertname="KeywayWrongRole"}', value: 1 }
          - { labels: '{alertname="KeywayProxyUnreachable"}', value: 1 }
          - { labels: '{alertname="KeywayOfflineSlots"}', value: 1 }
          - { labels: '{alertname="KeywayMigrationStuck"}', value: 1 }
          - { labels: '{alertname="KeywayBackupOld"}', value: 1 }
          - { labels: '{alertname="KeywayNoReplicaInSync"}', value: 1 }
