{{- $name := include "keyway.name" . }}
{{- $proxy := .Values.proxy }}
{{- if and .Values.highAvailability (lt (int $proxy.replicas) 2) }}{{ fail "highAvailability needs proxy.replicas of 2 or more" }}{{ end }}
{{- $defaults := dict "state_dir" "" }}
{{- if .Values.auth.aclFileKey }}{{ $_ := set $defaults "acl_file" "/etc/keyway-users/users.acl" }}{{ end }}
{{- $outlastsFailovers := include "keyway.outlastsFailovers" . }}
{{- if $outlastsFailovers }}{{ $_ := set $defaults "server_failures" "disconnect" }}{{ end }}
{{- $settings := include "keyway.settings" (list . $defaults $proxy.settings) }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "keyway.metadata" (list . "proxy" "-proxy") | nindent 2 }}
  annotations: { keyway/outlasts-failovers: {{ quote $outlastsFailovers }} }
data:
  proxy.toml: | {{- $settings | indent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "keyway.metadata" (list . "proxy" "") | nindent 2 }}
  annotations: {{ toJson $proxy.service.annotations }}
spec:
  type: {{ $proxy.service.type }}
  selector: {{- include "keyway.labels" (list . "proxy") | nindent 4 }}
  ports: [{ name: redis, port: {{ $proxy.service.port }}, targetPort: redis }]
---
{{ include "keyway.names" (list . "proxy" "-proxies" (dict "name" "admin" "port" 11080)) }}
---
{{ include "keyway.budget" (list . "proxy" $proxy.maxUnavailable) }}
---
# A proxy that could not sign off would block all changes of slots. In a StatefulSet, it returns under its name.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "keyway.metadata" (list . "proxy" "-proxy") | nindent 2 }}
spec:
  serviceName: {{ $name }}-proxies
  replicas: {{ $proxy.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "keyway.labels" (list . "proxy") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "keyway.labels" (list . "proxy") | nindent 8 }}
      annotations: {{ merge (dict "checksum/settings" (sha256sum $settings)) $proxy.podAnnotations | toJson }}
    spec:
      {{- include "keyway.pod" (list . "proxy" $proxy) | nindent 6 }}
      terminationGracePeriodSeconds: {{ add $proxy.drainSeconds 60 }}
      containers:
        - name: proxy
          {{- include "keyway.image" . | nindent 10 }}
          {{- include "keyway.restrictions" . | nindent 10 }}
          args: [proxy, --dashboard, "{{ include "keyway.dashboard" . }}:18080"]
          env:
            {{- include "keyway.podName" . | nindent 12 }}
            - { name: KEYWAY_CONFIG, value: /etc/keyway/proxy.toml }
            - { name: KEYWAY_MACHINE_ID, value: "$(POD_NAME)" }
            {{- $host := printf "$(POD_NAME).%s-proxies.%s" $name (include "keyway.domain" .) }}
            - { name: KEYWAY_HOST_ADMIN, value: "{{ $host }}:11080" }
            - { name: KEYWAY_HOST_PROXY, value: "{{ $host }}:19000" }
            {{- if .Values.tls.clients }}
            - { name: KEYWAY_PROXY_ADDR, value: "" }
            - { name: KEYWAY_TLS_LISTEN, value: "0.0.0.0:19000" }
            {{- end }}
            {{- $auth := .Values.auth }}
            {{- include "keyway.secrets" (list . (dict
              "KEYWAY_ADMIN_AUTH" (required "auth.adminKey is required" $auth.adminKey)
              "KEYWAY_ADMIN_READ_TOKEN" (required "auth.viewerKey is required" $auth.viewerKey)
              "KEYWAY_SESSION_AUTH" $auth.clientKey
              "KEYWAY_PRODUCT_AUTH" $auth.serverKey
              "KEYWAY_COORDINATOR_AUTH" $auth.coordinatorKey)) | indent 12 }}
          ports: [{ name: redis, containerPort: 19000 }, { name: admin, containerPort: 11080 }]
          {{- include "keyway.probes" . | nindent 10 }}
          lifecycle:
            # Then, on SIGTERM, the proxy finishes the requests in flight and signs off.
            preStop:
              exec: { command: [sleep, {{ quote $proxy.drainSeconds }}] }
          resources: {{ toJson $proxy.resources }}
          volumeMounts:
            - { name: settings, mountPath: /etc/keyway, readOnly: true }
            {{- include "keyway.tlsMount" . | indent 12 }}
            {{- include "keyway.etcdMount" . | indent 12 }}
            {{- if $auth.aclFileKey }}
            - { name: users, mountPath: /etc/keyway-users, readOnly: true }
            {{- end }}
      volumes:
        - { name: settings, configMap: { name: {{ $name }}-proxy } }
        {{- include "keyway.tlsVolume" . | indent 8 }}
        {{- include "keyway.etcdVolume" . | indent 8 }}
        {{- if $auth.aclFileKey }}
        - name: users
          secret:
            secretName: {{ include "keyway.secret" . }}
            defaultMode: 288
            items: [{ key: {{ quote $auth.aclFileKey }}, path: users.acl }]
        {{- end }}
