{{- if eq .Values.mesh "istio" }}
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "gitquorum.labels" . | nindent 6 }}
  mtls: {mode: STRICT}
{{- end }}
