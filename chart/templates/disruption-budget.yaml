apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
spec:
  # Any two nodes may be the majority of some repository.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "gitquorum.labels" . | nindent 6 }}
