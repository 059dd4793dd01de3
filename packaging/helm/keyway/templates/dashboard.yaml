{{- $name := include "keyway.name" . }}
{{- $dashboard := .Values.dashboard }}
{{- $coordinator := $dashboard.coordinator }}
{{- if include "keyway.hasEtcd" . }}
{{- $members := list }}
{{- range until 3 }}{{ $members = append $members (printf "%s:2379" (include "keyway.etcdHost" (list $ (printf "%s-etcd-%d" $name .)))) }}{{ end }}
{{- $coordinator = dict "name" "etcd" "addresses" (join "," $members) }}
{{- end }}
{{- $service := printf "%s-dashboard" $name }}
{{- $hosts := printf "%s, %s.%s, %s.%s.svc, %s" $service $service .Release.Namespace $service .Release.Namespace (include "keyway.dashboard" .) }}
{{- $clients := printf "%s.%s:%d" $name (include "keyway.domain" .) (int .Values.proxy.service.port) }}
{{- $defaults := dict "admin_hosts" $hosts "client_addr" $clients }}
{{- if or .Values.valkey.enabled .Values.highAvailability }}{{ $_ := set $defaults "failover" "on" }}{{ end }}
{{- if include "keyway.outlastsFailovers" . }}{{ $_ := set $defaults "failover_hold" "12s" }}{{ end }}
{{- if $coordinator.name }}
{{- $_ := set $defaults "coordinator_name" $coordinator.name }}
{{- $_ := set $defaults "coordinator_addr" (required "dashboard.coordinator.addresses is required" $coordinator.addresses) }}
{{- else if gt (int $dashboard.replicas) 1 }}
{{- fail "several dashboards need dashboard.coordinator or highAvailability: each would have a product of its own" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $service }}
{{- $hadEtcd := lookup "apps/v1" "StatefulSet" $.Release.Namespace (printf "%s-etcd" $name) }}
{{- if or (eq (empty .spec.volumeClaimTemplates) (empty $coordinator.name)) (ne (empty $hadEtcd) (empty (include "keyway.hasEtcd" $))) }}
{{- fail "the dashboard would start without its product: make a backup, delete its StatefulSet, upgrade with --no-hooks, and restore the backup" }}
{{- end }}
{{- end }}
{{- $own := deepCopy $dashboard.settings }}
{{- with $own.admin_hosts }}{{ $_ := set $own "admin_hosts" (printf "%s, %s" $hosts .) }}{{ end }}
{{- $settings := include "keyway.settings" (list . $defaults $own) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "keyway.metadata" (list . "dashboard" "-dashboard") | nindent 2 }}
data:
  dashboard.toml: | {{- $settings | indent 4 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "keyway.metadata" (list . "dashboard" "-dashboard") | nindent 2 }}
spec:
  selector: {{- include "keyway.labels" (list . "dashboard") | nindent 4 }}
  ports: [{ name: admin, port: 18080, targetPort: admin }]
---
{{ include "keyway.names" (list . "dashboard" "-dashboards" (dict "name" "admin" "port" 18080)) }}
---
{{ include "keyway.budget" (list . "dashboard" 1) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "keyway.metadata" (list . "dashboard" "-dashboard") | nindent 2 }}
spec:
  serviceName: {{ $name }}-dashboards
  replicas: {{ max $dashboard.replicas (ternary 3 0 (not (not .Values.highAvailability))) }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "keyway.labels" (list . "dashboard") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "keyway.labels" (list . "dashboard") | nindent 8 }}
      annotations: {{ merge (dict "checksum/settings" (sha256sum $settings)) $dashboard.podAnnotations | toJson }}
    spec:
      {{- include "keyway.pod" (list . "dashboard" $dashboard) | nindent 6 }}
      containers:
        - name: dashboard
          {{- include "keyway.image" . | nindent 10 }}
          {{- include "keyway.restrictions" . | nindent 10 }}
          args:
            - dashboard
            - --config=/etc/keyway/dashboard.toml
            - --host-admin=$(POD_NAME).{{ $name }}-dashboards.{{ include "keyway.domain" . }}:18080
          env:
            {{- include "keyway.podName" . | nindent 12 }}
            {{- $auth := .Values.auth }}
            {{- include "keyway.secrets" (list . (dict
              "VIEWER_PASSWORD" $auth.viewerKey
              "KEYWAY_DASHBOARD_PROXY_AUTH" $auth.adminKey
              "KEYWAY_DASHBOARD_PRODUCT_AUTH" $auth.serverKey
              "KEYWAY_DASHBOARD_COORDINATOR_AUTH" $auth.coordinatorKey)) | indent 12 }}
            {{- include "keyway.adminVariables" . | indent 12 }}
            {{- if (.Values.backup | default dict).schedule }}
            - { name: KEYWAY_DASHBOARD_BACKUP_SCHEDULED, value: "true" }
            {{- end }}
            - name: KEYWAY_DASHBOARD_USERS
              value: admin:operator:$(ADMIN_PASSWORD),viewer:viewer:$(VIEWER_PASSWORD)
          ports: [{ name: admin, containerPort: 18080 }]
          {{- include "keyway.probes" . | nindent 10 }}
          resources: {{ toJson $dashboard.resources }}
          volumeMounts:
            - { name: settings, mountPath: /etc/keyway, readOnly: true }
            - { name: data, mountPath: /var/lib/keyway }
            - { name: copies, mountPath: /tmp }
            {{- include "keyway.tlsMount" . | indent 12 }}
            {{- include "keyway.etcdMount" . | indent 12 }}
      volumes:
        - { name: settings, configMap: { name: {{ $name }}-dashboard } }
        - { name: copies, emptyDir: {} }
        {{- include "keyway.tlsVolume" . | indent 8 }}
        {{- include "keyway.etcdVolume" . | indent 8 }}
  {{- if $coordinator.name }}
        - { name: data, emptyDir: {} }
  {{- else }}
  {{- include "keyway.volumeClaim" $dashboard.volume | nindent 2 }}
  {{- end }}
