{{- include "ringcache.checkSections" . -}}
{{- /* Generates the Secrets at installation. They outlive the release, as its volumes do, and every later upgrade or installation keeps their content. */ -}}
{{- if not .Values.secrets.tls }}
{{- $name := include "ringcache.tlsSecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
  {{- /* The private key of the certificate authority is discarded, so nobody can issue further certificates. */ -}}
  {{- $ca := genCA (include "ringcache.name" .) 3650 }}
  {{- $domain := include "ringcache.domain" . }}
  {{- $service := printf "%s.%s" (include "ringcache.name" .) .Release.Namespace }}
  {{- $hosts := list (print "*." $domain) $domain (print $service ".svc") $service (include "ringcache.name" .) "localhost" }}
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
  annotations: { helm.sh/resource-policy: keep }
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
  annotations: { helm.sh/resource-policy: keep }
data: {{- toYaml $data | nindent 2 }}
{{- end }}
