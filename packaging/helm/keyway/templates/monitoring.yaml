{{- $name := include "keyway.name" . }}
{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.serviceMonitor }}
apiVersion: v1
kind: Secret
metadata: {{- include "keyway.metadata" (list . "monitoring" "-viewer") | nindent 2 }}
stringData: { user: viewer }
{{- $password := dict "name" (include "keyway.secret" .) "key" .Values.auth.viewerKey }}
{{- range $component, $service := dict "proxy" "proxies" "dashboard" "dashboards" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "keyway.metadata" (list $ $component (printf "-%s" $component)) | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "keyway.labels" (list $ $component) | nindent 6 }}
      keyway/names: "true"
  endpoints:
    - port: admin
      {{- if $.Values.tls.admin }}
      scheme: https
      tlsConfig:
        serverName: pod.{{ $name }}-{{ $service }}.{{ include "keyway.domain" $ }}
        ca: { secret: { name: {{ quote $.Values.tls.secret }}, key: ca.crt } }
      {{- end }}
      {{- if eq $component "proxy" }}
      authorization: { credentials: {{ toJson $password }} }
      {{- else }}
      basicAuth: { username: { name: {{ $name }}-viewer, key: user }, password: {{ toJson $password }} }
      {{- end }}
      # The alert rules need these names.
      relabelings: [{ targetLabel: job, replacement: {{ ternary "keyway" "keyway-dashboard" (eq $component "proxy") }} }]
{{- end }}
{{- end }}
{{- if $monitoring.alertRules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "keyway.metadata" (list . "monitoring" "") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    {{- range $path, $_ := .Files.Glob "alerts/*.yml" }}
    {{- ($.Files.Get $path | fromYaml).groups | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
