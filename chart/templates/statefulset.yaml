{{- $pods := int .Values.replicaCount | default (len .Values.publicKeys) }}
{{- if or (not (int .Values.founders)) (gt $pods (len .Values.publicKeys)) }}
{{- fail (printf "every pod needs a key; run: gitquorum init --helm %s/%s --nodes %d" .Release.Namespace .Release.Name ($pods | default 3)) }}
{{- end }}
{{- /* The tag of an image reveals an older release. The updater also finds a cluster that was not finalized. */}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $older := `:0\.[0-9]\.\d+$` }}
{{- range dig "spec" "template" "spec" "containers" list $live }}
{{- if and (eq .name "gitquorum") (regexMatch $older .image) (not (regexMatch $older (printf ":%v" $.Values.image.tag))) }}
{{- fail (printf "the pods run %s. %s" .image (include "gitquorum.conversion" $)) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "gitquorum.labels" . | nindent 4 }}
  annotations:
    checksum/values: {{ include "gitquorum.checksum" . | quote }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ $pods }}
  # A new cluster waits until all of its founders run.
  podManagementPolicy: Parallel
  {{- if .Values.updater | default dict | dig "enabled" true }}
  # With Parallel, a rolling update deletes a pod while another one is down. files/updater.py restarts the pods instead.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else }}
  updateStrategy: {type: RollingUpdate}
  {{- end }}
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "gitquorum.labels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "gitquorum.labels" . | nindent 8 }}
        {{- if eq .Values.mesh "istio" }}
        sidecar.istio.io/inject: "true"
        {{- end }}
      annotations:
        checksum/config: {{ include "gitquorum.config" (dict "root" . "ordinal" 0) | sha256sum }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "3101"
        {{- /* A proxy must outlive the preStop hook and the requests that the node lets finish. */}}
        {{- if eq .Values.mesh "istio" }}
        proxy.istio.io/config: '{"terminationDrainDuration": "20s"}'
        {{- end }}
        {{- if eq .Values.mesh "linkerd" }}
        config.alpha.linkerd.io/proxy-wait-before-exit-seconds: "20"
        linkerd.io/inject: enabled
        config.linkerd.io/opaque-ports: "3021"
        config.linkerd.io/default-inbound-policy: all-authenticated
        {{- end }}
    spec:
      # The preStop hook takes 5 s of it, and a node may need 30 s to stop.
      terminationGracePeriodSeconds: 40
      # A Service named gitquorum would otherwise set GITQUORUM_PORT.
      enableServiceLinks: false
      automountServiceAccountToken: {{ ne .Values.mesh "none" }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        {{- if not .Values.platformAssignsUser }}
        runAsUser: 10001
        fsGroup: 10001
        {{- end }}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "topology.kubernetes.io/zone" .Values.zoneSpread "kubernetes.io/hostname" "DoNotSchedule" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          labelSelector:
            matchLabels: {{- include "gitquorum.labels" $ | nindent 14 }}
        {{- end }}
      initContainers:
        # A node refuses keys that its group can read, and must not see the keys of other nodes.
        - name: keys
          {{- include "gitquorum.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          command:
            - sh
            - -ec
            - |
              install -m 600 "/mnt/config/$POD.toml" /etc/gitquorum/node.toml
              cd /mnt/keys
              install -m 600 "$POD.pem" /etc/gitquorum/key.pem
              install -m 600 hook.key* ssh.key ca.pem cert.pem tls.pem /etc/gitquorum/
              # Only the first pods of a new cluster may found it.
              if [ ! -e /mnt/founded/{{ include "gitquorum.foundedEntry" . }} ] && [ ! -e /data/node/.journal ]; then
                mkdir -p -m 700 /data/node
                touch /data/node/.may-found
              fi
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          volumeMounts:
            - {name: config, mountPath: /mnt/config}
            - {name: keys, mountPath: /mnt/keys}
            - {name: founded, mountPath: /mnt/founded}
            - {name: data, mountPath: /data}
            - {name: home, mountPath: /etc/gitquorum}
      containers:
        - name: gitquorum
          {{- include "gitquorum.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          env:
            # Not the volume's root, which may contain lost+found.
            - {name: GITQUORUM_DATA_DIR, value: /data/node}
            {{- with .Values.rabbitmq.existingSecret }}
            - {name: GITQUORUM_AMQP_URL, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: url}}}
            {{- end }}
            {{- if .Values.bucketSecret }}
            - {name: GITQUORUM_LFS_CREDENTIALS_FILE, value: /mnt/bucket/credentials}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: http, containerPort: 3001}
            - {name: ssh, containerPort: 3021}
            - {name: metrics, containerPort: 3101}
          # Migrating a large journal, or checking it after a crash, takes minutes.
          startupProbe: {httpGet: {path: /livez, port: metrics}, periodSeconds: 5, failureThreshold: 720}
          livenessProbe: {httpGet: {path: /livez, port: metrics}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 2, timeoutSeconds: 2}
          lifecycle:
            # Keeps serving until the Service has stopped sending connections.
            preStop: {exec: {command: [sleep, "5"]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: home, mountPath: /etc/gitquorum, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.bucketSecret }}
            # The whole Secret is mounted, because the kubelet does not update a subPath.
            - {name: bucket, mountPath: /mnt/bucket, readOnly: true}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        - {name: keys, secret: {secretName: {{ .Values.existingSecret | default (printf "%s-keys" .Release.Name) }}}}
        - {name: founded, configMap: {name: {{ .Release.Name }}-founded}}
        - {name: home, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        {{- with .Values.bucketSecret }}
        - {name: bucket, secret: {secretName: {{ quote . }}}}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
