{{/* Half of a quantity of Kubernetes, in bytes. */}}
{{- define "keyway.half" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- if not (hasKey $units $unit) }}{{ fail (printf "cannot compute half of the memory %v: set valkey.maxmemory" .) }}{{ end }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit) 0.5 | int64 }}
{{- end }}

{{/* A size in the units of a server, in bytes. */}}
{{- define "keyway.bytes" -}}
{{- $units := dict "" 1 "b" 1 "k" 1000 "m" 1000000 "g" 1000000000 "kb" 1024 "mb" 1048576 "gb" 1073741824 }}
{{- $text := kindIs "string" . | ternary . (toString (int64 .)) | toString | lower }}
{{- $unit := regexFind "[a-z]*$" $text }}
{{- mul (trimSuffix $unit $text) (get $units $unit) }}
{{- end }}

{{- if .Values.valkey.enabled }}
{{- $name := include "keyway.name" . }}
{{- $valkey := .Values.valkey }}
{{- if and .Values.highAvailability (not (int $valkey.replicas)) }}{{ fail "highAvailability needs valkey.replicas of 1 or more" }}{{ end }}
{{- $hasFile := has (toString (get ($valkey.settings | default dict) "appendonly")) (list "yes" "true") }}
{{- /* With other values of these settings, a server can reply before its fsync. */}}
{{- $fsync := ternary (dict "appendfsync" "always" "no-appendfsync-on-rewrite" "no" "io-threads" "1") (dict) (eq (toString $valkey.fsync) "always") }}
{{- if and $fsync (not $hasFile) }}{{ fail "valkey.fsync=always needs appendonly in valkey.settings" }}{{ end }}
{{- range $setting, $value := $fsync }}
{{- if hasKey $valkey.settings $setting }}{{ fail (printf "valkey.fsync=always sets %s: remove it from valkey.settings" $setting) }}{{ end }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-valkey-1" $name) }}
{{- $maxmemory := $valkey.maxmemory }}
{{- /* A limit could stop the writes of servers that run without one. Without access to the cluster, there may be such servers. */}}
{{- if and (empty $maxmemory) (not (kindIs "float64" $maxmemory)) (not (kindIs "int64" $maxmemory)) (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-valkey-1-0" $name) }}
{{- $resources := $valkey.resources | default dict }}
{{- $memory := dig "limits" "memory" (dig "requests" "memory" "" $resources) $resources }}
{{- if and $memory (or (not (or $running $claim)) (and $running (has "--maxmemory" (first $running.spec.template.spec.containers).args))) }}
{{- $maxmemory = include "keyway.half" $memory }}
{{- end }}
{{- end }}
{{- range $group := untilStep 1 (add1 $valkey.groups | int) 1 }}
{{- $component := printf "valkey-%d" $group }}
{{- $pod := include "keyway.valkeyPod" (list $ $component $hasFile $fsync $maxmemory) }}
{{- $isMoving := and $running (not (lookup "apps/v1" "StatefulSet" $.Release.Namespace (printf "%s-dashboard" $name))) }}
{{- $isManual := eq (toString $valkey.updateStrategy) "OnDelete" }}
{{- if not (or $isMoving $isManual) }}
{{- include "keyway.checkUpdate" (dict "root" $ "section" "valkey" "name" (printf "%s-%s" $name $component) "replicas" (add1 $valkey.replicas | int)
  "checksum" (sha256sum $pod) "needed" 1 "risk" "and no other server of its group could take over") }}
{{- end }}
---
{{ include "keyway.names" (list $ $component (printf "-%s" $component) (dict "name" "redis" "port" 6379)) }}
---
{{ include "keyway.budget" (list $ $component 1) }}
---
# Each server starts with the data of its volume. The dashboard assigns the roles.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "keyway.metadata" (list $ $component (printf "-%s" $component)) | nindent 2 }}
  annotations: { keyway/pod-checksum: {{ sha256sum $pod | quote }} }
spec:
  serviceName: {{ $name }}-{{ $component }}
  replicas: {{ add1 $valkey.replicas }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  {{- if $isManual }}
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- else }}
  # While the product moves to another store, no primary could hand over. The next upgrade replaces the pods.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: {{ if $isMoving }}{{ add1 $valkey.replicas }}{{ else }}0{{ end }} } }
  {{- end }}
  selector:
    matchLabels: {{- include "keyway.labels" (list $ $component) | nindent 6 }}
  template: {{- $pod }}
  {{- include "keyway.volumeClaim" $valkey.volume | nindent 2 }}
{{- end }}
{{- end }}

{{- /* (list $ COMPONENT HAS_FILE FSYNC MAXMEMORY) */}}
{{- define "keyway.valkeyPod" }}
{{- $ := first . }}{{ $component := index . 1 }}{{ $hasFile := index . 2 }}{{ $fsync := index . 3 }}{{ $maxmemory := last . }}
{{- $valkey := $.Values.valkey }}
{{- $tls := $.Values.tls.servers }}
{{- $cli := "valkey-cli -h 127.0.0.1" }}
{{- if $tls }}{{ $cli = print $cli " --tls --cacert /etc/keyway-tls/ca.crt --cert /etc/keyway-tls/tls.crt --key /etc/keyway-tls/tls.key" }}{{ end }}
{{- $host := printf "$(POD_NAME).%s-%s.%s" (include "keyway.name" $) $component (include "keyway.domain" $) }}
    metadata:
      labels: {{- include "keyway.labels" (list $ $component) | nindent 8 }}
      annotations: {{ toJson $valkey.podAnnotations }}
    spec:
      {{- include "keyway.pod" (list $ $component $valkey) | nindent 6 }}
      # The longest time for which a primary waits for a replica. A deletion cannot be refused or taken back.
      terminationGracePeriodSeconds: 86400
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
          {{- if $hasFile }}
          # A server with an append-only file starts parked, until the dashboard has compared the files of its group. As a
          # primary, it would delete its expired keys, which hides whether the file has lost its end.
          command:
            - sh
            - -c
            - '[ ! -e /data/appendonlydir ] || set -- "$@" --replicaof 127.0.0.1 0; exec valkey-server "$@"'
            - sh
          {{- else }}
          command: [valkey-server]
          {{- end }}
          args:
            {{- $all := dict "bind" "0.0.0.0" "protected-mode" "no" "dir" "/data" "replica-announce-ip" $host }}
            {{- /* After a crash, the test of the memory would keep the port open for seconds, and delay the failover. */}}
            {{- $_ := set $all "crash-memcheck-enabled" "no" }}
            {{- if $.Values.auth.serverKey }}
            {{- $all = merge $all (dict "requirepass" "$(REDISCLI_AUTH)" "masterauth" "$(REDISCLI_AUTH)") }}
            {{- end }}
            {{- $all = merge $all $fsync }}
            {{- with $maxmemory }}{{ $_ := set $all "maxmemory" . }}{{ end }}
            {{- /* The changes that wait during a snapshot: a quarter of the memory, if that is more than the default. */}}
            {{- $buffer := div (include "keyway.bytes" ($maxmemory | default 0)) 4 }}
            {{- if gt $buffer 268435456 }}{{ $_ := set $all "client-output-buffer-limit" (printf "replica %d 0 0" $buffer) }}{{ end }}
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
            {{- if $.Values.auth.secondServerKey }}
            {{- $_ := required "auth.secondServerKey needs auth.serverKey" $.Values.auth.serverKey }}
            {{- toYaml (list "--user" "default" "on" ">$(REDISCLI_AUTH)" ">$(SECOND_PASSWORD)" "~*" "&*" "+@all") | nindent 12 }}
            {{- end }}
          env:
            {{- include "keyway.podName" $ | nindent 12 }}
            - { name: SERVER, value: "{{ $host }}:6379" }
            {{- include "keyway.secrets" (list $ (dict "REDISCLI_AUTH" $.Values.auth.serverKey "SECOND_PASSWORD" $.Values.auth.secondServerKey)) | indent 12 }}
            {{- include "keyway.adminVariables" $ | indent 12 }}
          ports: [{ name: redis, containerPort: 6379 }]
          # Only the dashboard knows whether this process has the keys of its group.
          # Updates and drains wait for that.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  info=$({{ $cli }} info) &&
                    echo "$info" | grep -q '^loading:0' &&
                    /keyway/keyway admin group check-server "$SERVER" --run-id "$(echo "$info" | sed -n 's/^run_id:\([0-9a-f]*\).*/\1/p')"
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            # A primary hands over to a replica first, so that no write is lost. There is nothing to wait for if the
            # group has no replica, the server has left the product, or the service of the dashboard is deleted.
            # It keeps waiting while the dashboard confirms it as the primary. Any other server gives up after 90 seconds.
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    is_primary() {
                      info=$(timeout 5 {{ $cli }} info) && echo "$info" | grep -q '^role:master' &&
                        timeout 5 /keyway/keyway admin group check-server "$SERVER" --run-id "$(echo "$info" | sed -n 's/^run_id:\([0-9a-f]*\).*/\1/p')"
                    }
                    misses=0 since=$(date +%s)
                    until refusal=$(timeout 90 /keyway/keyway admin maintenance "$SERVER" 2>&1); do
                      echo "$refusal"
                      case $refusal in *'the group has no replica'*) exit 0 ;; esac
                      if product=$(timeout 10 /keyway/keyway admin --json status); then
                        case $product in *'"groups":[]'* | *"\"addr\":\"$SERVER\""*) ;; *) exit 0 ;; esac
                      fi
                      if getent hosts "${KEYWAY_DASHBOARD%:*}"; then misses=0; else misses=$((misses + 1)); fi
                      [ "$misses" -lt 10 ] || exit 0
                      if is_primary; then since=$(date +%s); fi
                      [ $(($(date +%s) - since)) -lt 90 ] || exit 1
                      sleep 1
                    done
          resources: {{ toJson $valkey.resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: keyway, mountPath: /keyway, readOnly: true }
            {{- include "keyway.tlsMount" $ | indent 12 }}
      volumes:
        - { name: keyway, emptyDir: {} }
        {{- include "keyway.tlsVolume" $ | indent 8 }}
{{- end }}
