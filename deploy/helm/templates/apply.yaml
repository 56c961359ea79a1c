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
    {{- if not (regexMatch "^(NODE_OPTIONS|POD_NAME|RINGCACHE_(ADDRESS|CA|TOKEN|TOKEN_FILE))$" .name) -}}
      {{- $env = append $env . -}}
      {{- $variables = append $variables .name -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with dig "encryption" "variable" "" (dict "encryption" ((.Values.config | default dict).encryption | default dict)) -}}
  {{- if not (or (contains "${" .) (contains (printf "\"name\":%q" .) (toJson $.Values.env))) }}{{ fail (printf "config.encryption.variable names %s, which is missing in env" .) }}{{ end -}}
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
  release.json: {{ dict "name" $name "replicas" (int (include "ringcache.replicas" .)) "variables" $variables | toJson | quote }}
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
  # Helm leaves the job running when its own timeout passes. A move of entries goes on, and the next job waits for it.
  activeDeadlineSeconds: 3600
  # The job stays for a day, so that its log can be read.
  ttlSecondsAfterFinished: 86400
  template:
    metadata: {{- include "ringcache.taskMetadata" (list . "ringcache-apply") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- /* The job uses only an existing service account, because one that this release creates may not exist yet. A lookup finds nothing at all under `helm template`. */}}
      {{- with and (not (.Values.serviceAccount).create) (.Values.serviceAccount).name }}
      {{- $isMissing := and $.Release.IsInstall (not (lookup "v1" "ServiceAccount" $.Release.Namespace .)) }}
      {{- if not (and $isMissing (or (lookup "v1" "ServiceAccount" $.Release.Namespace "default") (lookup "v1" "Namespace" "" "kube-system"))) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- end }}
      {{- include "ringcache.pod" . | nindent 6 }}
      {{- with (.Values.affinity | default dict).nodeAffinity }}
      affinity: { nodeAffinity: {{ toJson . }} }
      {{- end }}
      containers:
        - name: apply
          {{- include "ringcache.container" . | nindent 10 }}
          command: [node, apply.mjs]
          workingDir: /etc/ringcache/apply
          env:
            - { name: RINGCACHE_CA, value: /etc/ringcache/tls/ca.crt }
            - { name: RINGCACHE_TOKEN_FILE, value: /etc/ringcache/auth/admin-token }
            - { name: POD_NAME, value: {{ $name }}-0 }
            {{- with $env }}{{ toYaml . | nindent 12 }}{{ end }}
          resources: {{ include "ringcache.taskResources" . }}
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
