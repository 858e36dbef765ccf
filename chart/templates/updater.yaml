{{- if .Values.updater | default dict | dig "enabled" true }}
{{- /* Server-side apply cannot remove the default that Kubernetes gave an earlier chart's StatefulSet. Fail before any change. */}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- range dig "metadata" "managedFields" list $live }}
{{- if and (eq .operation "Apply") (dig "spec" "updateStrategy" "rollingUpdate" "" $live) }}
{{- $patch := `'{"spec":{"updateStrategy":{"rollingUpdate":null}}}'` }}
{{- fail (printf "run this once, and upgrade again; it restarts nothing: kubectl -n %s patch statefulset %s -p %s" $.Release.Namespace $.Release.Name $patch) }}
{{- end }}
{{- end }}
{{- $name := printf "%s-updater" .Release.Name }}
{{- /* These labels must not match the Services and the disruption budget. */}}
{{- $labels := dict "app.kubernetes.io/name" "gitquorum-updater" "app.kubernetes.io/instance" .Release.Name | toJson }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}, labels: {{ $labels }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}, labels: {{ $labels }}}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote .Release.Name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Release.Name }}-founded], verbs: [get, patch]}
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
    resourceNames:
      {{- range until (len .Values.publicKeys) }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}, labels: {{ $labels }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  strategy: {type: Recreate}
  progressDeadlineSeconds: 86400
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        {{- if not .Values.platformAssignsUser }}
        runAsUser: 10001
        {{- end }}
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: updater
          {{- include "gitquorum.container" . | nindent 10 }}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
          command:
            - python3
            - -c
            - |
              {{- .Files.Get "files/updater.py" | nindent 14 }}
          env:
            - {name: RELEASE, value: {{ quote .Release.Name }}}
            - {name: CHECKSUM, value: {{ include "gitquorum.checksum" . | quote }}}
            - {name: FOUNDED_ENTRY, value: {{ include "gitquorum.foundedEntry" . }}}
            - {name: CONVERSION, value: {{ include "gitquorum.conversion" . | quote }}}
          readinessProbe: {exec: {command: [test, -e, /tmp/done]}, periodSeconds: 5}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
{{- end }}
