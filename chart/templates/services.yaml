{{- /* An existing release gets only a warning in the notes, so that it can still be upgraded. */}}
{{- if and .Release.IsInstall (include "gitquorum.meshConflict" .) }}
{{- fail (include "gitquorum.meshConflict" .) }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "gitquorum.labels" . | nindent 4 }}
  ports:
    - {name: {{ include "gitquorum.scheme" . }}, port: {{ eq .Values.mesh "none" | ternary 443 80 }}, targetPort: http}
    - {name: tcp-ssh, port: {{ .Values.service.sshPort }}, targetPort: ssh}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node becomes ready only once it reaches the others.
  publishNotReadyAddresses: true
  selector: {{- include "gitquorum.labels" . | nindent 4 }}
  ports:
    - {name: {{ include "gitquorum.scheme" . }}, port: 3001, targetPort: http}
    - {name: http-metrics, port: 3101, targetPort: metrics}
