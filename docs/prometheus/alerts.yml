# Alert rules for Keyway. The Prometheus job must be named `keyway`. docs/reference/metrics.md describes the metrics.
# Adjust the thresholds for latency and errors to your service level objectives.
groups:
  - name: keyway
    rules:
      - alert: KeywayProxyDown
        expr: up{job="keyway"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Proxy {{ $labels.instance }} is not reachable"
          description: "Check its log and the machine. Clients should use another proxy."

      - alert: KeywayProxyNotOnline
        expr: keyway_online == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Proxy {{ $labels.instance }} is not online"
          description: "It refuses clients. It is waiting for a dashboard to fill its slots and start it, or it is shutting down."

      - alert: KeywaySlotsUnservable
        expr: keyway_slots{state="offline"} > 0 and on (instance, job) keyway_online == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} slots of {{ $labels.instance }} have no backend"
          description: "Requests to these slots fail. Assign servers to them with the dashboard."

      - alert: KeywaySlotsLocked
        expr: keyway_slots{state="locked"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} slots of {{ $labels.instance }} are locked for more than 5 minutes"
          description: "Requests to these slots wait. Normally, slots are only locked for seconds."

      - alert: KeywayMoveStuck
        expr: keyway_slot_moves_stuck > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Slot migration on {{ $labels.instance }} is stuck"
          description: "A step fails repeatedly. `keyway admin slots status` shows the error. Requests for keys that cannot move fail meanwhile."

      - alert: KeywayCoordinatorLost
        expr: keyway_coordinator_connected == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is disconnected from its coordinator"
          description: "Its session expires after coordinator_session_timeout (30 s by default). If the slots come from the coordinator, dashboards then no longer notify the proxy of changes, and with on_coordinator_loss = lock its requests wait until it has registered again."

      - alert: KeywayCoordinatorAlarms
        expr: keyway_coordinator_alarms > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} alarms about its coordinator"
          description: "/keyway/coordinator and the live page show the causes, such as invalid nodes, a name that another proxy uses, or failed requests. The affected slots keep their last valid assignment."

      - alert: KeywayPrimaryDown
        expr: keyway_backend_up{role!="replica"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Server {{ $labels.backend }} ({{ $labels.role }}) is down for {{ $labels.instance }}"
          description: "Requests to its slots fail immediately."

      - alert: KeywayReplicaDown
        expr: keyway_backend_up{role="replica"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.backend }} is down for {{ $labels.instance }}"
          description: "Other servers of its group serve its reads and have a higher load."

      - alert: KeywayErrors
        expr: >
          sum by (instance, job) (rate(keyway_requests_failed_total[5m]))
          / sum by (instance, job) (rate(keyway_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests of {{ $labels.instance }} fail"
          description: "A slot is offline, or a backend is down, busy or slow. The label `reason` of keyway_requests_failed_total shows which."

      - alert: KeywayLatencyHigh
        expr: >
          histogram_quantile(0.99,
            sum by (instance, job, le) (rate(keyway_request_duration_seconds_bucket{class!="local"}[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "p99 latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Compare it with keyway_backend_duration_seconds to see whether a backend or the proxy is slow."

      - alert: KeywayCertificateExpires
        expr: keyway_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.setting }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the files. Proxies and dashboards read them again without a restart."

      - alert: KeywayFileInvalid
        expr: keyway_file_problem == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.setting }} of {{ $labels.instance }} is invalid or has expired"
          description: "The previous content is still used, but a restart may fail. The log has the reason."

      - alert: KeywayAuditLinesLost
        expr: increase(keyway_audit_lines_lost_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: "Check the disk and the permissions of audit_log_file."

      - alert: KeywayClientsNearLimit
        expr: keyway_clients / keyway_clients_max > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reached {{ $value | humanizePercentage }} of its maximum number of clients"
          description: "At the limit, new clients are refused. Increase proxy_max_clients or add a proxy."

      - alert: KeywayBuffersNearCeiling
        expr: keyway_buffered_bytes / keyway_buffered_bytes_max > 0.8
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Clients use {{ $value | humanizePercentage }} of the buffer memory of {{ $labels.instance }}"
          description: "At the limit, the clients that use the most memory are disconnected. Some clients read slowly or send very large values. See proxy_max_offheap_size."
