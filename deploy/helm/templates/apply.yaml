{{- /* This job applies changed access rules and regions. The cluster stores these settings, so a restart alone would not update them. The job runs before the upgrade, and finds the changes by comparing with the installed ConfigMap. If the job fails, that ConfigMap stays unchanged, so a retry finds the same changes. */ -}}
{{- $name := include "ringcache.name" . -}}
{{- $config := pick (include "ringcache.settings" . | fromYaml) "name" "tls" "replication" "memory" "limits" "groups" "regions" "access" -}}
{{- $nodes := list -}}
{{- range until (int (include "ringcache.replicas" .)) -}}
  {{- $id := printf "%s-%d" $name . -}}
  {{- $nodes = append $nodes (dict "id" $id "address" (printf "%s.%s:%v" $id (include "ringcache.domain" $) $.Values.ports.grpc)) -}}
{{- end -}}
{{- $text := set $config "nodes" $nodes | toYaml -}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  labels: {{- include "ringcache.labels" . | nindent 4 }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "-1") $hook | toJson }}
data:
  cluster.yaml: |
    {{- $text | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply
  labels: {{- include "ringcache.labels" . | nindent 4 }}
  annotations: {{ toJson $hook }}
spec:
  backoffLimit: 1
  template:
    metadata:
      # This pod gets a different name label, so that the Service does not select it.
      {{- $labels := dict "app.kubernetes.io/name" "ringcache-apply" "app.kubernetes.io/instance" .Release.Name }}
      {{- /* In a service mesh with strict mTLS, the job needs the mesh's proxy. Run the proxy as a native sidecar, so that it starts before the job and ends with the job. */}}
      {{- $annotations := dict "sidecar.istio.io/nativeSidecar" "true" "config.alpha.linkerd.io/proxy-enable-native-sidecar" "true" }}
      {{- range $key, $value := .Values.podAnnotations }}
        {{- if regexMatch "(istio|linkerd)[.]io/" $key }}{{ $_ := merge $annotations (dict $key $value) }}{{ end }}
      {{- end }}
      {{- if eq (toString .Values.jobSidecar) "false" }}
        {{- $_ := set $labels "sidecar.istio.io/inject" "false" }}
        {{- $annotations = dict "linkerd.io/inject" "disabled" }}
      {{- end }}
      labels: {{ merge $labels (.Values.podLabels | default dict) | toJson }}
      annotations: {{ toJson $annotations }}
    spec:
      restartPolicy: Never
      {{- /* The job uses only an existing service account, because an account that the chart creates may not exist yet. */}}
      {{- if and (.Values.serviceAccount).name (not .Values.serviceAccount.create) }}
      serviceAccountName: {{ quote .Values.serviceAccount.name }}
      {{- end }}
      {{- include "ringcache.pod" . | nindent 6 }}
      containers:
        - name: apply
          {{- include "ringcache.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              installed=../installed/cluster.yaml
              # Exit if nothing is installed yet, because Argo CD also runs this job before the first installation.
              [ -e $installed ] || exit 0
              # Skip `cluster apply` if the sections access, groups, regions and replication are unchanged. This keeps
              # the job working with older images that lack the command.
              stored() { awk '/^[a-z]/ { on = /^(access|groups|regions|replication):/ } on { print }' "$1"; }
              [ "$(stored $installed)" = "$(stored cluster.yaml)" ] || ringcache cluster apply --since $installed --timeout 30s
          workingDir: /etc/ringcache/apply
          env:
            - { name: RINGCACHE_CA, value: /etc/ringcache/tls/ca.crt }
            - { name: RINGCACHE_TOKEN_FILE, value: /etc/ringcache/auth/admin-token }
            {{- if contains "${" $text }}{{ with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}{{ end }}
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 256Mi }
          volumeMounts:
            {{- range list "apply" "installed" "tls" "auth" }}
            - { name: {{ . }}, mountPath: /etc/ringcache/{{ . }}, readOnly: true }
            {{- end }}
      volumes:
        - { name: apply, configMap: { name: {{ $name }}-apply } }
        - { name: installed, configMap: { name: {{ $name }}, optional: true } }
        - name: tls
          secret: { secretName: {{ include "ringcache.tlsSecret" . | quote }}, optional: true, items: [{ key: ca.crt, path: ca.crt }] }
        - name: auth
          secret:
            secretName: {{ include "ringcache.authSecret" . | quote }}
            optional: true
            defaultMode: 288 # 0440 in octal
            items: [{ key: admin-token, path: admin-token }]
