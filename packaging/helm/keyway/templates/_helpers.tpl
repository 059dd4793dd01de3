{{/* The prefix of all names. The name of a pod of a StatefulSet must leave room for a hash in a label. */}}
{{- define "keyway.name" -}}
{{- $name := ternary .Release.Name (printf "%s-keyway" .Release.Name) (contains "keyway" .Release.Name) }}
{{- if gt (len $name) 40 }}{{ fail (printf "the name %s has more than 40 characters: shorten the name of the release" $name) }}{{ end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" $name) }}{{ fail (printf "%s cannot be the name of a service: begin the name of the release with a letter, and use no dots" $name) }}{{ end }}
{{- $name }}
{{- end }}

{{- define "keyway.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "keyway.image" -}}
{{- if not (kindIs "string" (.Values.image.tag | default "")) }}{{ fail "image.tag must be text: put it in quotes, or use --set-string" }}{{ end -}}
image: {{ printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* (list $ COMPONENT) */}}
{{- define "keyway.labels" -}}
app.kubernetes.io/name: keyway
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The name and the labels of an object: (list $ COMPONENT SUFFIX) */}}
{{- define "keyway.metadata" -}}
{{- $ := first . -}}
name: {{ include "keyway.name" $ }}{{ last . }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "keyway.labels" (list $ (index . 1)) | nindent 2 }}
  app.kubernetes.io/version: {{ $.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
{{- end }}

{{/* What all pods have in common: (list $ COMPONENT VALUES) */}}
{{- define "keyway.pod" -}}
{{- $ := first . }}{{ $values := last . -}}
automountServiceAccountToken: false
# The variables for services would begin with KEYWAY_, like those for settings.
enableServiceLinks: false
imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
{{- with $values.affinity }}
affinity: {{ toJson . }}
{{- else }}
{{- $component := index . 1 }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "keyway.labels" (list $ $component) | fromYaml)) }}
{{- if or (not $.Values.highAvailability) (has $component (list "groups" "backup")) }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ toJson $term }} }]
{{- else if eq $component "proxy" }}
# There may be more proxies than nodes.
topologySpreadConstraints: [{{ merge $term (dict "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" "nodeTaintsPolicy" "Honor") | toJson }}]
{{- else }}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
{{- end }}
{{- end }}
{{- end }}

{{- define "keyway.restrictions" -}}
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}

{{/* Variables from the secret, except those without a key: (list $ (dict VARIABLE KEY ...)) */}}
{{- define "keyway.secrets" -}}
{{- $ := first . }}
{{- range $variable, $key := last . }}
{{- if $key }}
- name: {{ $variable }}
  valueFrom:
    secretKeyRef: { name: {{ include "keyway.secret" $ }}, key: {{ quote $key }} }
{{- end }}
{{- end }}
{{- end }}

{{- define "keyway.secret" -}}
{{ .Values.auth.secret | default (include "keyway.name" .) }}
{{- end }}

{{/* Not empty if the chart runs etcd. */}}
{{- define "keyway.hasEtcd" -}}
{{ if and .Values.highAvailability (not .Values.dashboard.coordinator.name) }}true{{ end }}
{{- end }}

{{/* The images of etcd's makers contain etcdctl. In an image without it, a probe that uses it would never pass. */}}
{{- define "keyway.hasEtcdctl" -}}
{{- $isOfficial := regexMatch `(^|/)(coreos|etcd-development|registry\.k8s\.io)/etcd[:@]` .Values.etcd.image -}}
{{ if or $isOfficial .Values.etcd.hasEtcdctl }}true{{ end }}
{{- end }}

{{- define "keyway.etcdSecret" -}}
{{- $_ := required "the values of `etcd` are missing: use --reset-then-reuse-values instead of --reuse-values" .Values.etcd -}}
{{ .Values.etcd.secret | default (printf "%s-etcd" (include "keyway.name" .)) }}
{{- end }}

{{/* The name of a member of etcd: (list $ POD) */}}
{{- define "keyway.etcdHost" -}}
{{ last . }}.{{ include "keyway.name" (first .) }}-etcd.{{ include "keyway.domain" (first .) }}
{{- end }}

{{- define "keyway.etcdMount" -}}
{{- if include "keyway.hasEtcd" . }}
- { name: etcd-tls, mountPath: /etc/keyway-etcd, readOnly: true }
{{- end }}
{{- end }}

{{- define "keyway.etcdVolume" -}}
{{- if include "keyway.hasEtcd" . }}
- name: etcd-tls
  secret: { secretName: {{ include "keyway.etcdSecret" . | quote }}, defaultMode: 288 }
{{- end }}
{{- end }}

{{/* The servers of the chart, as JSON: a list for each group. */}}
{{- define "keyway.valkeyGroups" -}}
{{- $groups := list }}
{{- range $group := untilStep 1 (ternary (add1 .Values.valkey.groups) 1 (not (not .Values.valkey.enabled)) | int) 1 }}
{{- $set := printf "%s-valkey-%d" (include "keyway.name" $) $group }}
{{- $servers := list }}
{{- range until (add1 $.Values.valkey.replicas | int) }}
{{- $servers = append $servers (printf "%s-%d.%s.%s:6379" $set . $set (include "keyway.domain" $)) }}
{{- end }}
{{- $groups = append $groups $servers }}
{{- end }}
{{- toJson $groups }}
{{- end }}

{{- define "keyway.podName" -}}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
{{- end }}

{{/* The variables with which `keyway admin` reaches the dashboard. */}}
{{- define "keyway.adminVariables" -}}
{{- include "keyway.secrets" (list . (dict "ADMIN_PASSWORD" .Values.auth.adminKey)) }}
- { name: KEYWAY_LOGIN, value: "admin:$(ADMIN_PASSWORD)" }
- { name: KEYWAY_DASHBOARD, value: "{{ include "keyway.dashboard" . }}:18080" }
{{- if .Values.tls.admin }}
- { name: KEYWAY_CACERT, value: /etc/keyway-tls/ca.crt }
{{- end }}
{{- end }}

{{- define "keyway.dashboard" -}}
{{ include "keyway.name" . }}-dashboard.{{ include "keyway.domain" . }}
{{- end }}

{{- define "keyway.tlsMount" -}}
{{- if .Values.tls.secret }}
- { name: tls, mountPath: /etc/keyway-tls, readOnly: true }
{{- end }}
{{- end }}

{{- define "keyway.tlsVolume" -}}
{{- if .Values.tls.secret }}
- name: tls
  secret: { secretName: {{ quote .Values.tls.secret }}, defaultMode: 288 }
{{- end }}
{{- end }}

{{/*
Not empty if the release gets the settings that let applications outlast a failover: it is new, or has had them before, and is no cache.
Without access to the cluster, it may be an older release, which keeps its behaviour.
*/}}
{{- define "keyway.outlastsFailovers" -}}
{{- $isCache := and .Values.valkey.enabled (hasPrefix "allkeys" (toString (get .Values.valkey.settings "maxmemory-policy"))) }}
{{- if and (not $isCache) (lookup "v1" "ConfigMap" .Release.Namespace "") }}
{{- $running := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-proxy" (include "keyway.name" .)) }}
{{- if or (not $running) (dig "metadata" "annotations" "keyway/outlasts-failovers" "" $running) }}true{{ end }}
{{- end }}
{{- end }}

{{/* A settings file, from the defaults of a component and the settings of the user: (list $ DEFAULTS SETTINGS) */}}
{{- define "keyway.settings" -}}
{{- $ := first . }}{{ $tls := $.Values.tls }}
{{- $all := dict "product_name" ($.Values.productName | default $.Release.Name) }}
{{- range $prefix, $isUsed := dict "tls" (or $tls.clients $tls.admin) "backend_tls" $tls.servers "coordinator_tls" $tls.coordinator }}
{{- if $isUsed }}
{{- if not $tls.secret }}{{ fail "TLS needs tls.secret" }}{{ end }}
{{- range $kind, $file := dict "cert" "tls.crt" "key" "tls.key" "ca" "ca.crt" }}
{{- $_ := set $all (printf "%s_%s_file" $prefix $kind) (printf "/etc/keyway-tls/%s" $file) }}
{{- end }}
{{- end }}
{{- end }}
{{- $switches := dict "admin_tls" $tls.admin "backend_tls" $tls.servers "coordinator_tls" $tls.coordinator }}
{{- if include "keyway.hasEtcd" $ }}
{{- $_ := set $switches "coordinator_tls" true }}
{{- range $kind, $file := dict "cert" "tls.crt" "key" "tls.key" "ca" "ca.crt" }}
{{- $_ := set $all (printf "coordinator_tls_%s_file" $kind) (printf "/etc/keyway-etcd/%s" $file) }}
{{- end }}
{{- end }}
{{- range $layer := concat (list $switches) (rest .) }}
{{- range $name, $value := $layer }}{{ $_ := set $all $name $value }}{{ end }}
{{- end }}
{{- range $name, $value := $all }}
{{ $name }} = {{ toRawJson $value }}
{{- end }}
{{- end }}

{{/* The probes of a proxy or a dashboard. */}}
{{- define "keyway.probes" -}}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.admin -}}
startupProbe:
  httpGet: { path: /healthz, port: admin, scheme: {{ $scheme }} }
  periodSeconds: 1
  failureThreshold: 60
livenessProbe:
  httpGet: { path: /healthz, port: admin, scheme: {{ $scheme }} }
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: { path: /readyz, port: admin, scheme: {{ $scheme }} }
  periodSeconds: 2
  timeoutSeconds: 2
  # Slots are locked for a moment when they change, and all proxies would leave their service together.
  failureThreshold: 10
{{- end }}

{{/* A service that gives each pod a name, also before it is ready and while it stops: (list $ COMPONENT SUFFIX PORT) */}}
{{- define "keyway.names" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "keyway.metadata" (initial .) | nindent 2 }}
    keyway/names: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "keyway.labels" (slice . 0 2) | nindent 4 }}
  ports: [{{ toJson (last .) }}]
{{- end }}

{{/* (list $ COMPONENT MAX_UNAVAILABLE) */}}
{{- define "keyway.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "keyway.metadata" (list (first .) (index . 1) (printf "-%s" (index . 1))) | nindent 2 }}
spec:
  maxUnavailable: {{ last . }}
  selector:
    matchLabels: {{- include "keyway.labels" (initial .) | nindent 6 }}
{{- end }}

{{/*
Refuses an upgrade that would stop a pod that its set cannot spare. With `podManagementPolicy: Parallel`, a rolling update
begins with the highest pod whatever the state of the others, and ignores budgets.
The keys: root, section (of the values), name, replicas, checksum (of the pod), needed (ready pods besides the highest), risk.
*/}}
{{- define "keyway.checkUpdate" -}}
{{- $namespace := .root.Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace .name }}
{{- if and $running (gt .replicas 1) }}
{{- $checksum := dig "metadata" "annotations" "keyway/pod-checksum" "" $running }}
{{- $isUnfinished := lt (dig "status" "updatedReplicas" 0 $running | int) (int $running.spec.replicas) }}
{{- $ready := 0 }}
{{- $unready := list }}
{{- /* If no container runs, as after an installation with a wrong image, there is nothing to protect. */}}
{{- $hasProcess := false }}
{{- range $ordinal := until .replicas }}
{{- $name := printf "%s-%d" $.name $ordinal }}
{{- $pod := lookup "v1" "Pod" $namespace $name }}
{{- range dig "status" "containerStatuses" list $pod }}{{ if hasKey .state "running" }}{{ $hasProcess = true }}{{ end }}{{ end }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}{{ end }}
{{- if lt (add1 $ordinal) $.replicas }}
{{- if and $isReady (not $pod.metadata.deletionTimestamp) }}{{ $ready = add1 $ready }}{{ else }}{{ $unready = append $unready $name }}{{ end }}
{{- end }}
{{- end }}
{{- if and (or (ne $checksum .checksum) $isUnfinished) $hasProcess (lt $ready .needed) }}
{{- $problem := printf "this upgrade would stop %s-%d, %s. Not ready: %s." .name (sub .replicas 1) .risk (join ", " $unready) }}
{{- /* Server-side apply cannot remove the default strategy, which Kubernetes has added to the sets of earlier charts. */}}
{{- $option := ternary "" " --server-side=false" (or (ne $checksum "") (hasPrefix "v3." .root.Capabilities.HelmVersion.Version)) }}
{{- $repair := printf "upgrade with --set %s.updateStrategy=OnDelete%s, and delete only the pods that have failed" .section $option }}
{{- fail (printf "%s Repeat it when they are ready. If they need this upgrade: %s. When all are ready, upgrade with --set %s.updateStrategy=RollingUpdate" $problem $repair .section) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "keyway.volumeClaim" -}}
volumeClaimTemplates:
  - metadata: { name: data }
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: { storage: {{ .size }} }
{{- end }}
