apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
data:
  {{- range until (len .Values.publicKeys) }}
  {{ $.Release.Name }}-{{ . }}.toml: |
    {{- include "gitquorum.config" (dict "root" $ "ordinal" .) | nindent 4 }}
  {{- end }}
