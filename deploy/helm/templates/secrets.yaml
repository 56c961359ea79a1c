{{- /* Generates the Secrets at installation. An upgrade looks up the existing Secrets and keeps their content. */ -}}
{{- if not .Values.secrets.tls }}
{{- $name := include "ringcache.tlsSecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
  {{- /* The private key of the certificate authority is discarded, so nobody can issue further certificates. */ -}}
  {{- $ca := genCA (include "ringcache.name" .) 3650 }}
  {{- $hosts := list (printf "*.%s" (include "ringcache.domain" .)) "localhost" }}
  {{- $own := genSignedCert "node" (list "127.0.0.1") $hosts 3650 $ca }}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $own.Cert) "tls.key" (b64enc $own.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- if not .Values.secrets.auth }}
{{- $name := include "ringcache.authSecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
  {{- $data = dict "node-secret" (randBytes 32 | sha256sum | b64enc) }}
  {{- range list "admin" "app" "monitor" }}
    {{- $token := printf "rct_%s" (randBytes 32 | sha256sum) }}
    {{- $_ := set $data (printf "%s-token" .) (b64enc $token) }}
    {{- $_ := set $data (printf "%s-hash" .) (printf "sha256:%s" (sha256sum $token) | b64enc) }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
