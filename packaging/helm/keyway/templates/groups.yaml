{{- $name := include "keyway.name" . }}
{{- $valkey := include "keyway.valkeyGroups" . | fromJsonArray }}

{{- /* (list $ SCRIPT ARGUMENTS VARIABLES) */}}
{{- define "keyway.groupsPod" }}
{{- $ := first . }}
metadata:
  labels: {{- include "keyway.labels" (list $ "groups") | nindent 4 }}
spec:
  {{- include "keyway.pod" (list $ "groups" $.Values.dashboard) | nindent 2 }}
  restartPolicy: Never
  # Its commands can be interrupted, and must not run beside those of the next revision.
  terminationGracePeriodSeconds: 1
  containers:
    - name: groups
      {{- include "keyway.image" $ | nindent 6 }}
      {{- include "keyway.restrictions" $ | nindent 6 }}
      command: [sh, -c, {{ index . 1 | toJson }}, groups]
      args: {{ toJson (index . 2) }}
      env: {{- include "keyway.adminVariables" $ | indent 8 }}
        {{- range last . }}
        - {{ toJson . }}
        {{- end }}
      resources: {{ toJson $.Values.dashboard.resources }}
      volumeMounts: {{- include "keyway.tlsMount" $ | indent 8 | trimSuffix "        " | default " []" }}
  volumes: {{- include "keyway.tlsVolume" $ | indent 4 | trimSuffix "    " | default " []" }}
{{- end }}

{{- $groups := list }}
{{- range concat (.Values.groups | default list) $valkey }}{{ $groups = append $groups (join "," .) }}{{ end }}
{{- if $groups }}
{{- $pod := include "keyway.groupsPod" (list . `until keyway admin group ensure "$@"; do sleep 1; done` $groups list) }}
# Adds the missing servers to the product. It is no hook: with --wait, that would run when the pods are ready, which
# needs a product with these servers. A job cannot be changed, so its name depends on its content.
apiVersion: batch/v1
kind: Job
metadata: {{- include "keyway.metadata" (list . "groups" (printf "-groups-%s" (sha256sum $pod | trunc 8))) | nindent 2 }}
spec:
  backoffLimit: 6
  activeDeadlineSeconds: 3600
  template: {{- $pod | indent 4 }}
{{- end }}

{{- $revision := printf "%d-%s" .Release.Revision (list .Chart.Version .Values | toJson | sha256sum | trunc 16) }}
{{- $state := dict "revision" $revision "groups" (len $valkey | toString) "servers" (first $valkey | default list | len | toString) }}
---
# What is installed. A rollback runs the hook of an earlier revision, which cannot know that otherwise.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "keyway.metadata" (list . "groups" "-groups") | nindent 2 }}
data: {{ toJson $state }}
---
{{- $variables := list (dict "name" "DASHBOARD_SETTINGS" "valueFrom" (dict "configMapKeyRef" (dict "name" (printf "%s-dashboard" $name) "key" "dashboard.toml" "optional" true))) }}
{{- range $key, $value := $state }}
{{- $installed := dict "configMapKeyRef" (dict "name" (printf "%s-groups" $name) "key" $key "optional" true) }}
{{- $variables = concat $variables (list (dict "name" (printf "WANTED_%s" (upper $key)) "value" $value) (dict "name" (printf "INSTALLED_%s" (upper $key)) "valueFrom" $installed)) }}
{{- end }}
{{- $arguments := list (printf "groups = %s" (toJson $valkey)) (printf "%s-valkey-*.%s:6379" $name (include "keyway.domain" .)) }}
# Moves the keys away from the pods that Helm is about to delete, and afterwards to those that it has created. Both
# steps have one name, so that Helm stops a step that is still running before it begins the next.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "keyway.metadata" (list . "groups" "-apply") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 86400
  ttlSecondsAfterFinished: 86400
  {{- $hook := include "keyway.groupsPod" (list . (.Files.Get "apply.sh") $arguments $variables) }}
  {{- /* Argo CD also runs it before the first installation, when the secrets may be missing. */}}
  template: {{- regexReplaceAll "(secretKeyRef|secret): {" $hook "${1}: { optional: true," | indent 4 }}
