{{- if .Values.valkey.enabled }}
{{- $name := include "keyway.name" . }}
{{- $valkey := .Values.valkey }}
{{- $tls := .Values.tls.servers }}
{{- range $group := untilStep 1 (add1 $valkey.groups | int) 1 }}
{{- $component := printf "valkey-%d" $group }}
{{- $host := printf "$(POD_NAME).%s-%s.%s" $name $component (include "keyway.domain" $) }}
---
{{ include "keyway.names" (list $ $component (printf "-%s" $component) (dict "name" "redis" "port" 6379)) }}
---
{{ include "keyway.budget" (list $ $component 1) }}
---
# Each server starts as a primary with the data of its volume. The dashboard assigns the roles.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "keyway.metadata" (list $ $component (printf "-%s" $component)) | nindent 2 }}
spec:
  serviceName: {{ $name }}-{{ $component }}
  replicas: {{ add1 $valkey.replicas }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "keyway.labels" (list $ $component) | nindent 6 }}
  template:
    metadata:
      labels: {{- include "keyway.labels" (list $ $component) | nindent 8 }}
      annotations: {{ toJson $valkey.podAnnotations }}
    spec:
      {{- include "keyway.pod" (list $ $component $valkey) | nindent 6 }}
      terminationGracePeriodSeconds: 180
      initContainers:
        - name: keyway
          {{- include "keyway.image" $ | nindent 10 }}
          {{- include "keyway.restrictions" $ | nindent 10 }}
          command: [cp, /usr/local/bin/keyway, /keyway/]
          resources: {{ toJson $valkey.resources }}
          volumeMounts: [{ name: keyway, mountPath: /keyway }]
      containers:
        - name: valkey
          image: {{ quote $valkey.image }}
          {{- include "keyway.restrictions" $ | nindent 10 }}
          command: [valkey-server]
          args:
            {{- $all := dict "bind" "0.0.0.0" "protected-mode" "no" "dir" "/data" "replica-announce-ip" $host }}
            {{- if $.Values.auth.serverKey }}
            {{- $all = merge $all (dict "requirepass" "$(REDISCLI_AUTH)" "masterauth" "$(REDISCLI_AUTH)") }}
            {{- end }}
            {{- if $tls }}
            {{- $all = merge $all (dict "port" "0" "tls-port" "6379" "tls-replication" "yes" "tls-cluster" "yes"
              "tls-cert-file" "/etc/keyway-tls/tls.crt" "tls-key-file" "/etc/keyway-tls/tls.key"
              "tls-ca-cert-file" "/etc/keyway-tls/ca.crt") }}
            {{- end }}
            {{- range $setting, $value := $valkey.settings }}{{ $_ := set $all $setting $value }}{{ end }}
            {{- range $setting, $value := $all }}
            - --{{ $setting }}
            {{- if kindIs "bool" $value }}
            - {{ ternary "yes" "no" $value | quote }}
            {{- else }}
            - {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
            {{- end }}
          env:
            {{- include "keyway.podName" $ | nindent 12 }}
            - { name: SERVER, value: "{{ $host }}:6379" }
            {{- include "keyway.secrets" (list $ (dict "REDISCLI_AUTH" $.Values.auth.serverKey)) | indent 12 }}
            {{- include "keyway.adminVariables" $ | indent 12 }}
          ports: [{ name: redis, containerPort: 6379 }]
          # An update continues when a server has loaded its data, and a replica has that of its primary.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  info=$(valkey-cli -h 127.0.0.1 {{- if $tls }} --tls --cacert /etc/keyway-tls/ca.crt --cert /etc/keyway-tls/tls.crt --key /etc/keyway-tls/tls.key{{ end }} info) &&
                    echo "$info" | grep -q '^loading:0' &&
                    echo "$info" | grep -qE '^(role:master|master_link_status:up)'
            periodSeconds: 2
            timeoutSeconds: 5
          {{- if $valkey.replicas }}
          lifecycle:
            # A primary hands over to a replica first, so that no write is lost.
            preStop:
              exec:
                command:
                  - timeout
                  - "90"
                  - sh
                  - -c
                  - until /keyway/keyway admin maintenance "$SERVER"; do sleep 1; done
          {{- end }}
          resources: {{ toJson $valkey.resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: keyway, mountPath: /keyway, readOnly: true }
            {{- include "keyway.tlsMount" $ | indent 12 }}
      volumes:
        - { name: keyway, emptyDir: {} }
        {{- include "keyway.tlsVolume" $ | indent 8 }}
  {{- include "keyway.volumeClaim" $valkey.volume | nindent 2 }}
{{- end }}
{{- end }}
