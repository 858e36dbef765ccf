{{- /*
Records that the cluster was founded, so that pods with empty volumes found no second one. The updater adds the entry as soon as a
pod is ready. An upgrade adds it too, in case the updater is disabled. Like the volumes, the record outlasts helm uninstall.
*/}}
{{- $name := printf "%s-founded" .Release.Name }}
{{- $entry := include "gitquorum.foundedEntry" . }}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" $entry "" }}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "status" "readyReplicas" 0 }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
{{- if or $recorded $ready }}
data:
  {{ $entry }}: "true"
{{- end }}
