{{- if not .Values.auth.secret }}
{{- $auth := .Values.auth }}
{{- if or $auth.coordinatorKey $auth.aclFileKey (and .Values.groups $auth.serverKey) }}
{{- fail "set auth.secret to a secret with the passwords of the existing servers, the coordinator and the users; for servers without a password, set auth.serverKey to an empty text" }}
{{- end }}
{{- $stored := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (include "keyway.name" .)) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "keyway.metadata" (list . "passwords" "") | nindent 2 }}
  # It stays like the volumes, which a new installation uses again.
  annotations: { helm.sh/resource-policy: keep }
data:
  {{- range compact (list $auth.adminKey $auth.viewerKey $auth.clientKey $auth.serverKey $auth.secondServerKey) | uniq }}
  {{ . }}: {{ get $stored . | default (randAlphaNum 32 | b64enc) }}
  {{- end }}
{{- end }}
