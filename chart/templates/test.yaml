{{- /* helm test: every pod accepts pushes, and the Service leads to one. These labels must not match the Services. */}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  labels:
    app.kubernetes.io/name: gitquorum-test
    app.kubernetes.io/instance: {{ .Release.Name }}
    {{- if eq .Values.mesh "istio" }}
    sidecar.istio.io/inject: "true"
    {{- end }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- /* Only a native sidecar ends with the test. */}}
    {{- if eq .Values.mesh "istio" }}
    sidecar.istio.io/nativeSidecar: "true"
    {{- end }}
    {{- if eq .Values.mesh "linkerd" }}
    linkerd.io/inject: enabled
    config.alpha.linkerd.io/proxy-enable-native-sidecar: "true"
    {{- end }}
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: {{ ne .Values.mesh "none" }}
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
    - name: test
      {{- include "gitquorum.container" . | nindent 6 }}
      resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
      command:
        - python3
        - -c
        - |
          {{- .Files.Get "files/check.py" | nindent 10 }}
      args:
        - {{ include "gitquorum.scheme" . }}://{{ .Release.Name }}.{{ .Release.Namespace }}.svc
        {{- range until (int .Values.replicaCount | default (len .Values.publicKeys)) }}
        - {{ include "gitquorum.nodeUrl" (dict "root" $ "ordinal" .) }}
        {{- end }}
      volumeMounts: [{name: ca, mountPath: /mnt/ca, readOnly: true}]
  volumes:
    - name: ca
      secret:
        secretName: {{ .Values.existingSecret | default (printf "%s-keys" .Release.Name) }}
        items: [{key: ca.pem, path: ca.pem}]
