{{- include "ringcache.checkSections" . -}}
{{- $name := include "ringcache.name" . -}}
{{- $isRedundant := include "ringcache.isRedundant" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Pods get DNS names before they are ready, because nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "ringcache.selector" . | nindent 4 }}
  ports:
    - { name: grpc, port: {{ .Values.ports.grpc }}, appProtocol: tcp }
    - { name: http, port: {{ .Values.ports.http }}, appProtocol: https }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ringcache.selector" . | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "ringcache.replicas" . }}
  # Pods start in parallel, because a cluster's first start needs all nodes. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ringcache.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "ringcache.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ print (include "ringcache.settings" .) .Values.listenHost .Values.clusterDomain | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- with include "ringcache.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.stopTimeoutSeconds 10 }}
      {{- include "ringcache.pod" . | nindent 6 }}
      affinity:
        {{- if .Values.affinity }}{{ toYaml .Values.affinity | nindent 8 }}{{ else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "ringcache.selector" . | nindent 20 }}
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: {{ .Values.zones.label }}
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.zones.enabled }}
          labelSelector:
            matchLabels: {{- include "ringcache.selector" . | nindent 14 }}
      {{- if .Values.zones.enabled }}
      initContainers:
        - name: zones
          {{- include "ringcache.container" . | nindent 10 }}
          command: [node, /etc/ringcache/template/zones.mjs, /etc/ringcache/template/cluster.yaml, /etc/ringcache/config/cluster.yaml]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ZONE_LABEL, value: {{ quote .Values.zones.label }} }
            - { name: DATA_DIR, value: /var/lib/ringcache/data }
            - { name: TOKEN_FILE, value: /etc/ringcache/api/token }
            - { name: NODE_EXTRA_CA_CERTS, value: /etc/ringcache/api/ca.crt }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 128Mi }
          volumeMounts:
            - { name: template, mountPath: /etc/ringcache/template, readOnly: true }
            - { name: api, mountPath: /etc/ringcache/api, readOnly: true }
            - { name: config, mountPath: /etc/ringcache/config }
            - { name: data, mountPath: /var/lib/ringcache, readOnly: true }
      {{- end }}
      containers:
        - name: ringcache
          {{- include "ringcache.container" . | nindent 10 }}
          args: [start, --node, $(POD_NAME)]
          # The node, and commands run with `kubectl exec`, find cluster.yaml in this directory.
          workingDir: /etc/ringcache/config
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: RINGCACHE_ADDRESS, value: '$(POD_NAME).{{ include "ringcache.domain" . }}:{{ .Values.ports.grpc }}' }
            - { name: RINGCACHE_CA, value: /etc/ringcache/tls/ca.crt }
            - { name: RINGCACHE_TOKEN_FILE, value: /etc/ringcache/auth/admin-token }
            {{- range list "node-secret" "admin-hash" "app-hash" "monitor-hash" }}
            - name: {{ . | replace "-" "_" | upper }}
              valueFrom: { secretKeyRef: { name: {{ include "ringcache.authSecret" $ | quote }}, key: {{ . }} } }
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: grpc, containerPort: {{ .Values.ports.grpc }} }
            - { name: http, containerPort: {{ .Values.ports.http }} }
          # A pod counts as started only once its replicas are restored, so that an update or an eviction does not take
          # down the next pod too early. The node serves meanwhile, and this probe never causes a restart.
          startupProbe:
            httpGet: { path: /startupz, port: http, scheme: HTTPS }
            periodSeconds: 1
            timeoutSeconds: 10
            {{- if $isRedundant }}
            # DNS caches keep the address of a replaced pod for 30 s. With this delay, an update takes that long from the
            # first new pod to the last old one, so that every client always knows the address of a running node.
            initialDelaySeconds: 14
            {{- end }}
            failureThreshold: 10000000
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 3
          # The liveness probe succeeds even if the cluster has no majority, because restarting a surviving node would
          # lose its entries.
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- include "ringcache.resources" . | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/ringcache/config, readOnly: true }
            - { name: tls, mountPath: /etc/ringcache/tls, readOnly: true }
            - { name: auth, mountPath: /etc/ringcache/auth, readOnly: true }
            - { name: data, mountPath: /var/lib/ringcache }
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: tls
          secret: { secretName: {{ include "ringcache.tlsSecret" . | quote }}, defaultMode: 288 } # 0440 in octal
        - name: auth
          secret:
            secretName: {{ include "ringcache.authSecret" . | quote }}
            defaultMode: 288
            items: [{ key: admin-token, path: admin-token }]
        {{- if .Values.zones.enabled }}
        - { name: template, configMap: { name: {{ $name }} } }
        - { name: config, emptyDir: {} }
        - name: api
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt }
        {{- else }}
        - { name: config, configMap: { name: {{ $name }} } }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.storage.size }} }
