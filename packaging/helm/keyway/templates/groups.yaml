{{- $name := include "keyway.name" . }}
{{- $groups := list }}
{{- range .Values.groups }}{{ $groups = append $groups (join "," .) }}{{ end }}
{{- if .Values.valkey.enabled }}
{{- range $group := untilStep 1 (add1 .Values.valkey.groups | int) 1 }}
{{- $set := printf "%s-valkey-%d" $name $group }}
{{- $servers := list }}
{{- range until (add1 $.Values.valkey.replicas | int) }}
{{- $servers = append $servers (printf "%s-%d.%s.%s:6379" $set . $set (include "keyway.domain" $)) }}
{{- end }}
{{- $groups = append $groups (join "," $servers) }}
{{- end }}
{{- end }}
{{- define "keyway.groupsJob" }}
{{- $ := first . }}
backoffLimit: 6
activeDeadlineSeconds: 3600
template:
  metadata:
    labels: {{- include "keyway.labels" (list $ "groups") | nindent 6 }}
  spec:
    {{- include "keyway.pod" (list $ "groups" $.Values.dashboard) | nindent 4 }}
    restartPolicy: Never
    containers:
      - name: groups
        {{- include "keyway.image" $ | nindent 8 }}
        {{- include "keyway.restrictions" $ | nindent 8 }}
        command: [sh, -c, 'until keyway admin group ensure "$@"; do sleep 1; done', groups]
        args: {{ toJson (last .) }}
        env: {{- include "keyway.adminVariables" $ | indent 10 }}
        resources: {{ toJson $.Values.dashboard.resources }}
        volumeMounts: {{- include "keyway.tlsMount" $ | indent 10 | trimSuffix "          " | default " []" }}
    volumes: {{- include "keyway.tlsVolume" $ | indent 6 | trimSuffix "      " | default " []" }}
{{- end }}
{{- if $groups }}
{{- $spec := include "keyway.groupsJob" (list . $groups) }}
# Adds the missing servers to the product. It is no hook: with --wait, that would run when the proxies are ready, which
# needs servers. A job cannot be changed, so its name depends on its content.
apiVersion: batch/v1
kind: Job
metadata: {{- include "keyway.metadata" (list . "groups" (printf "-groups-%s" (sha256sum $spec | trunc 8))) | nindent 2 }}
spec: {{- $spec | indent 2 }}
{{- end }}
