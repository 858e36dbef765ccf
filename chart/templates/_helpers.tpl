{{- define "gitquorum.labels" -}}
app.kubernetes.io/name: gitquorum
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "gitquorum.scheme" -}}
{{ eq .Values.mesh "none" | ternary "https" "http" }}
{{- end }}

{{- define "gitquorum.url" -}}
{{ .Values.publicUrl | default (printf "%s://%s.%s.svc" (include "gitquorum.scheme" .) .Release.Name .Release.Namespace) }}
{{- end }}

{{- define "gitquorum.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* node.toml of the pod with this ordinal. It names only the founders and the pod, so growing restarts no node. */}}
{{- define "gitquorum.config" -}}
{{- $ordinal := .ordinal }}
{{- with .root }}
{{- $root := . -}}
node_id = "{{ .Release.Name }}-{{ $ordinal }}"
cluster = {{ quote .Values.cluster }}
host = "0.0.0.0"
port = 3001
ssh_port = 3021
metrics_host = "0.0.0.0"
metrics_port = 3101
public_url = {{ include "gitquorum.url" . | quote }}
public_ssh = "ssh://git@{{ (include "gitquorum.url" . | urlParse).hostname }}:{{ .Values.service.sshPort }}"
host_names = ["{{ .Release.Name }}", "{{ .Release.Name }}.{{ .Release.Namespace }}.svc"]
data_dir = "/data/node"
private_key = "key.pem"
access = "tokens"
replicas = 3
trash_days = 7
{{- /* A sole founder that loses its volume must find the others, and not found a second cluster. */}}
{{- $grown := and (eq (int .Values.founders) 1) (gt (len .Values.publicKeys) 1) }}
{{- if or $grown (ge $ordinal (int .Values.founders)) }}
existing_cluster = true
{{- end }}
{{- if eq .Values.mesh "none" }}
tls_certificate = "cert.pem"
tls_key = "tls.pem"
mutual_tls = "strict"
{{- else }}
plaintext = true
{{- end }}
{{- if .Values.rabbitmq.existingSecret }}
transport = "amqp"
queue_type = {{ quote .Values.rabbitmq.queueType }}
{{- end }}
{{ .Values.extraConfig }}
{{- range append (until (ternary 2 (int .Values.founders) $grown)) $ordinal | uniq }}
[[members]]
id = "{{ $root.Release.Name }}-{{ . }}"
url = "{{ include "gitquorum.scheme" $root }}://{{ $root.Release.Name }}-{{ . }}.{{ $root.Release.Name }}-nodes.{{ $root.Release.Namespace }}.svc:3001"
public_keys = [{{ index $root.Values.publicKeys . | quote }}]
{{- end }}
{{- end }}
{{- end }}
