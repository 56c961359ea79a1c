{{- /* The job that runs before any change of the release. apply.mjs describes what it does. */ -}}
{{- include "ringcache.checkSections" . -}}
{{- $name := include "ringcache.name" . -}}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" -}}
{{- /* The job gets the value `env` only if cluster.yaml uses variables, and it starts even if their sources are missing. */ -}}
{{- $env := list -}}
{{- $variables := list -}}
{{- if contains "${" (toJson (list .Values.config .Values.listenHost)) -}}
  {{- range deepCopy (.Values.env | default list) -}}
    {{- with (.valueFrom).secretKeyRef | default (.valueFrom).configMapKeyRef }}{{ $_ := set . "optional" true }}{{ end -}}
    {{- $env = append $env . -}}
    {{- $variables = append $variables .name -}}
  {{- end -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  labels: {{- include "ringcache.labels" . | nindent 4 }}
  annotations: {{ merge (dict "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded") $hook | toJson }}
data:
  cluster.yaml: |
    {{- regexReplaceAll "zone: ZONE_OF.*" (include "ringcache.clusterYaml" .) "zone: unknown" | nindent 4 }}
  other-values: {{ include "ringcache.otherValues" . | quote }}
  apply.mjs: |
    {{- .Files.Get "apply.mjs" | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply
  labels: {{- include "ringcache.labels" . | nindent 4 }}
  annotations: {{ merge (dict "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed") $hook | toJson }}
spec:
  backoffLimit: 0
  # The job stays for a day, so that its log can be read.
  ttlSecondsAfterFinished: 86400
  template:
    metadata: {{- include "ringcache.taskMetadata" (list . "ringcache-apply") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- /* The job uses only an existing service account, because one that this release creates may not exist yet. A lookup finds nothing at all under `helm template`. */}}
      {{- with and (not (.Values.serviceAccount).create) (.Values.serviceAccount).name }}
      {{- if not (and $.Release.IsInstall (lookup "v1" "ServiceAccount" $.Release.Namespace "default") (not (lookup "v1" "ServiceAccount" $.Release.Namespace .))) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- end }}
      {{- include "ringcache.pod" . | nindent 6 }}
      containers:
        - name: apply
          {{- include "ringcache.container" . | nindent 10 }}
          command: [node, apply.mjs]
          workingDir: /etc/ringcache/apply
          env:
            - { name: RINGCACHE_CA, value: /etc/ringcache/tls/ca.crt }
            - { name: RINGCACHE_TOKEN_FILE, value: /etc/ringcache/auth/admin-token }
            - { name: POD_NAME, value: {{ $name }}-0 }
            - { name: PODS, value: {{ $name }} }
            - { name: REPLICAS, value: {{ include "ringcache.replicas" . | quote }} }
            - { name: PROBED_VERSION, value: {{ include "ringcache.probedVersion" . | quote }} }
            - { name: OWN_VARIABLES, value: {{ join " " $variables | quote }} }
            {{- with $env }}{{ toYaml . | nindent 12 }}{{ end }}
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
