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
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "gitquorum.meshConflict" -}}
{{- if and (ne .Values.mesh "none") (has .Values.service.type (list "LoadBalancer" "NodePort")) -}}
service.type={{ .Values.service.type }} does not work with mesh={{ .Values.mesh }}, which refuses every client outside the mesh. Set service.type=ClusterIP, and route the mesh's gateway to the Service {{ .Release.Name }}.
{{- end }}
{{- end }}

{{- define "gitquorum.conversion" -}}
Only a finalized 0.10.0 or later can be upgraded one pod at a time. Convert this cluster instead, with a short outage:
  1. Stop all pods, which keeps their volumes: kubectl -n {{ .Release.Namespace }} delete statefulset {{ .Release.Name }} --cascade=foreground
  2. Take a snapshot of each volume. Only these snapshots lead back.
  3. Run the same helm upgrade again.
First read "Convert an older cluster" in docs/run/upgrading.md
{{- end }}

{{- define "gitquorum.checksum" -}}
{{ list .Chart.Version .Values | toJson | sha256sum }}
{{- end }}

{{/* The cluster's entry in the ConfigMap RELEASE-founded. New keys make a new cluster, which has another entry. */}}
{{- define "gitquorum.foundedEntry" -}}
keys-{{ .Values.publicKeys | first | toString | sha256sum | trunc 16 }}
{{- end }}

{{/* The name of a pod's node. A removed node's name stays refused, so the next node of pod git-3 is git-3-2. */}}
{{- define "gitquorum.node" -}}
{{- $pod := printf "%s-%d" .root.Release.Name .ordinal }}
{{- $pod }}{{ with get (.root.Values.removedKeys | default dict) $pod }}-{{ len . | add1 }}{{ end }}
{{- end }}

{{- define "gitquorum.nodeUrl" -}}
{{- $release := .root.Release }}
{{- include "gitquorum.scheme" .root }}://{{ $release.Name }}-{{ .ordinal }}.{{ $release.Name }}-nodes.{{ $release.Namespace }}.svc:3001
{{- end }}

{{/* The settings that extraConfig may replace, and extraConfig itself. Its host_names are added to the Service's. */}}
{{- define "gitquorum.settings" -}}
{{- $url := include "gitquorum.url" . }}
{{- $ssh := printf "ssh://git@%s:%v" (urlParse $url).hostname .Values.service.sshPort }}
{{- $defaults := dict "public_url" $url "public_ssh" $ssh "access" "tokens" "replicas" 3 "trash_days" 7 }}
{{- if eq .Values.mesh "none" }}
{{- $defaults = merge $defaults (dict "tls_certificate" "cert.pem" "tls_key" "tls.pem" "mutual_tls" "strict") }}
{{- else }}
{{- $defaults = set $defaults "plaintext" true }}
{{- end }}
{{- if .Values.rabbitmq.existingSecret }}
{{- $defaults = merge $defaults (dict "transport" "amqp" "queue_type" .Values.rabbitmq.queueType) }}
{{- end }}
{{- $extra := .Values.extraConfig | default "" }}
{{- $sets := `(?m)^[ \t]*["']?(%s)["']?[ \t]*=[ \t]*` }}
{{- with regexFind (printf $sets "node_id|cluster|host|port|ssh_port|metrics_host|metrics_port|data_dir|private_key") $extra }}
{{- fail (printf "extraConfig cannot set %s, because the chart depends on it" (trimAll " \t=" .)) }}
{{- end }}
{{- range $name, $value := $defaults }}
{{- if not (regexMatch (printf $sets $name) $extra) }}
{{ $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- $service := printf "%s.%s" .Release.Name .Release.Namespace }}
{{- $domain := .Values.clusterDomain | default "cluster.local" }}
{{- $names := printf `host_names = [%q, %q, "%s.svc", "%s.svc.%s"` .Release.Name $service $service $service $domain }}
{{- $given := printf "%s\\[" (printf $sets "host_names") }}
{{- if regexMatch $given $extra }}
{{ regexReplaceAllLiteral $given $extra (printf "%s, " $names) }}
{{- else }}
{{ $names }}]
{{ $extra }}
{{- end }}
{{- end }}

{{/* node.toml of the pod with this ordinal. It names only the founders and the pod, so growing restarts no node. */}}
{{- define "gitquorum.config" -}}
{{- $root := .root }}
{{- $founders := int $root.Values.founders }}
{{- $removed := $root.Values.removedKeys | default dict }}
{{- /* A sole founder that loses its volume must find the others, and not found a second cluster. */}}
{{- $grown := and (eq $founders 1) (gt (len $root.Values.publicKeys) 1) }}
{{- $joins := or $grown (ge .ordinal $founders) (get $removed (printf "%s-%d" $root.Release.Name .ordinal)) -}}
node_id = {{ include "gitquorum.node" . | quote }}
cluster = {{ quote $root.Values.cluster }}
host = "0.0.0.0"
port = 3001
ssh_port = 3021
metrics_host = ""  # IPv4 and IPv6, in every release
metrics_port = 3101
data_dir = "/data/node"
private_key = "key.pem"
{{- if and $joins (not (regexMatch `(?m)^[ \t]*existing_cluster[ \t]*=` ($root.Values.extraConfig | default ""))) }}
existing_cluster = true
{{- end }}
{{- include "gitquorum.settings" $root }}
{{- range append (until (ternary 2 $founders $grown)) .ordinal | uniq }}
{{- $member := dict "root" $root "ordinal" . }}
{{- $pod := printf "%s-%d" $root.Release.Name . }}
{{- /* A founder keeps naming the nodes that it founded the cluster with. */}}
{{- $original := and (not $joins) (get $removed $pod) }}
[[members]]
id = "{{ if $original }}{{ $pod }}{{ else }}{{ include "gitquorum.node" $member }}{{ end }}"
url = {{ include "gitquorum.nodeUrl" $member | quote }}
public_keys = ["{{ if $original }}{{ first $original }}{{ else }}{{ index $root.Values.publicKeys . }}{{ end }}"]
{{- end }}
{{- end }}
