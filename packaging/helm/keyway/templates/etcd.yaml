{{- if include "keyway.hasEtcd" . }}
{{- $name := printf "%s-etcd" (include "keyway.name" .) }}
{{- $etcd := .Values.etcd }}
{{- $pod := include "keyway.etcdPod" . }}
{{- $isManual := eq (toString $etcd.updateStrategy) "OnDelete" }}
{{- if not $isManual }}
{{- include "keyway.checkUpdate" (dict "root" . "section" "etcd" "name" $name "replicas" 3
  "checksum" (sha256sum $pod) "needed" 2 "risk" "and etcd would have no majority") }}
{{- end }}
{{- if not $etcd.secret }}
# Only the pods of this release have a certificate of this authority, so no other pod can change the product.
apiVersion: v1
kind: Secret
metadata:
  {{- include "keyway.metadata" (list . "etcd" "-etcd") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
{{- with (lookup "v1" "Secret" .Release.Namespace $name).data }}
data: {{ toJson . }}
{{- else }}
{{- $authority := genCA $name 36500 }}
{{- $own := genSignedCert $name nil (list (include "keyway.etcdHost" (list . "*"))) 36500 $authority }}
data: {{ dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $own.Cert) "tls.key" (b64enc $own.Key) | toJson }}
{{- end }}
{{- end }}
---
{{ include "keyway.names" (list . "etcd" "-etcd" (dict "name" "client" "port" 2379)) }}
---
{{ include "keyway.budget" (list . "etcd" 1) }}
---
# A member reads it when it starts. As a part of the pods, a change would restart the healthy members.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "keyway.metadata" (list . "etcd" "-etcd") | nindent 2 }}
data: { initial-cluster-state: {{ if $etcd.join }}existing{{ else }}new{{ end }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "keyway.metadata" (list . "etcd" "-etcd") | nindent 2 }}
  annotations: { keyway/pod-checksum: {{ sha256sum $pod | quote }} }
spec:
  serviceName: {{ $name }}
  replicas: 3
  podManagementPolicy: Parallel
  {{- if $isManual }}
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- else }}
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- end }}
  selector:
    matchLabels: {{- include "keyway.labels" (list . "etcd") | nindent 6 }}
  template: {{- $pod }}
  {{- include "keyway.volumeClaim" $etcd.volume | nindent 2 }}
{{- end }}

{{- define "keyway.etcdPod" }}
{{- $name := printf "%s-etcd" (include "keyway.name" .) }}
{{- $etcd := .Values.etcd }}
{{- $host := include "keyway.etcdHost" (list . "$(POD_NAME)") }}
{{- $members := list }}
{{- $endpoints := list }}
{{- range until 3 }}
{{- $pod := printf "%s-%d" $name . }}
{{- $members = append $members (printf "%s=https://%s:2380" $pod (include "keyway.etcdHost" (list $ $pod))) }}
{{- $endpoints = append $endpoints (printf "https://%s:2379" (include "keyway.etcdHost" (list $ $pod))) }}
{{- end }}
    metadata:
      labels: {{- include "keyway.labels" (list . "etcd") | nindent 8 }}
      annotations: {{ toJson $etcd.podAnnotations }}
    spec:
      {{- include "keyway.pod" (list . "etcd" $etcd) | nindent 6 }}
      containers:
        - name: etcd
          image: {{ quote $etcd.image }}
          {{- include "keyway.restrictions" . | nindent 10 }}
          command: [etcd]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/data/etcd
            - --initial-cluster={{ join "," $members }}
            - --initial-advertise-peer-urls=https://{{ $host }}:2380
            - --advertise-client-urls=https://{{ $host }}:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --auto-compaction-retention=1h
            {{- range list "" "peer-" }}
            - --{{ . }}cert-file=/etc/keyway-etcd/tls.crt
            - --{{ . }}key-file=/etc/keyway-etcd/tls.key
            - --{{ . }}trusted-ca-file=/etc/keyway-etcd/ca.crt
            - --{{ . }}client-cert-auth
            {{- end }}
            # The name service lags behind the address of a new pod.
            - --{{ if not (regexMatch `:v?3\.([6-9]|[1-9][0-9])\b` $etcd.image) }}experimental-{{ end }}peer-skip-client-san-verification
          env:
            {{- include "keyway.podName" . | nindent 12 }}
            - name: ETCD_INITIAL_CLUSTER_STATE
              valueFrom:
                configMapKeyRef: { name: {{ $name }}, key: initial-cluster-state }
          ports: [{ name: client, containerPort: 2379 }, { name: peer, containerPort: 2380 }, { name: metrics, containerPort: 2381 }]
          {{- if include "keyway.hasEtcdctl" . }}
          # An update stops the next member as soon as this one is ready, so that has to wait for the third one.
          startupProbe:
            exec:
              command:
                - etcdctl
                - endpoint
                - health
                - --endpoints={{ join "," $endpoints }}
                - --cacert=/etc/keyway-etcd/ca.crt
                - --cert=/etc/keyway-etcd/tls.crt
                - --key=/etc/keyway-etcd/tls.key
                - --command-timeout=3s
            periodSeconds: 2
            timeoutSeconds: 10
            # The member serves meanwhile, and must not be restarted.
            failureThreshold: 2147483647
          {{- end }}
          readinessProbe:
            httpGet: { path: /health, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson $etcd.resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "keyway.etcdMount" . | indent 12 }}
      volumes: {{- include "keyway.etcdVolume" . | indent 8 }}
{{- end }}
