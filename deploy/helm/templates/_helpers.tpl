{{/* The name of the StatefulSet and its Service. The name is kept short, because Kubernetes appends up to 11 characters to form a label of at most 63 characters. */}}
{{- define "ringcache.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ringcache" .Release.Name) (contains "ringcache" .Release.Name) -}}
{{- if gt (len $name) 52 }}{{ fail "the name of the release is too long: use at most 42 characters" }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* The number of nodes. `replicaCount` is accepted as an alias of `replicas`, but a `replicaCount` below 3 is ignored. An existing installation with such a value may actually run three nodes, and scaling it down would cost it its majority. */}}
{{- define "ringcache.replicas" -}}
{{- $count := int .Values.replicaCount -}}
{{- $replicas := ternary $count 3 (and (gt $count 3) (le $count 100)) -}}
{{- if not (has (toJson .Values.replicas) (list "null" `""`)) }}{{ $replicas = int .Values.replicas }}{{ end -}}
{{- if or (lt $replicas 1) (gt $replicas 100) }}{{ fail "replicas must be from 1 to 100" }}{{ end -}}
{{- $replicas -}}
{{- end }}

{{/* The DNS domain in which each pod has its host name. */}}
{{- define "ringcache.domain" -}}
{{ include "ringcache.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ringcache.selector" -}}
app.kubernetes.io/name: ringcache
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ringcache.labels" -}}
{{ include "ringcache.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "ringcache.tlsSecret" -}}
{{ .Values.secrets.tls | default (printf "%s-tls" (include "ringcache.name" .)) }}
{{- end }}

{{- define "ringcache.authSecret" -}}
{{ .Values.secrets.auth | default (printf "%s-auth" (include "ringcache.name" .)) }}
{{- end }}

{{- define "ringcache.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{ $account.name | default (ternary (include "ringcache.name" .) "" (not (empty (include "ringcache.createsAccount" .)))) }}
{{- end }}

{{/* Renders "true" if the chart creates the service account, and otherwise nothing. */}}
{{- define "ringcache.createsAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if or $account.create (and (not $account.name) (or .Values.zones.enabled $account.annotations)) }}true{{ end -}}
{{- end }}

{{/* The settings that all pods share. The defaults of values.yaml are repeated here, because `helm upgrade --reuse-values` ignores defaults that a new chart version has added. */}}
{{- define "ringcache.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- $usual := dict "runAsNonRoot" true "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000 "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
  {{- omit (.Values.podSecurityContext | default $usual) "enabled" | toYaml | nindent 2 }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* The settings that all containers share. */}}
{{- define "ringcache.container" -}}
{{- $repository := required "set image.repository to the image that you built from the Dockerfile" .Values.image.repository -}}
{{- /* toJson is needed because YAML reads a tag such as 20261228 as a float, which would print with an exponent. */ -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion | toJson | trimAll "\"" -}}
image: {{ printf "%s:%s" $repository $tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- $usual := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
  {{- omit (.Values.securityContext | default $usual) "enabled" "fsGroup" | toYaml | nindent 2 }}
{{- end }}

{{/* Renders cluster.yaml without the node list. Any change of this text restarts the pods, so omitting the list lets the cluster scale without a restart. */}}
{{- define "ringcache.settings" -}}
{{- $config := deepCopy (.Values.config | default dict) -}}
{{- range list "nodes" "tls" "insecure" -}}
  {{- if hasKey $config . }}{{ fail (printf "config.%s cannot be set: the chart lists the nodes and requires TLS" .) }}{{ end -}}
{{- end -}}
{{- $tokens := dig "auth" "tokens" list $config -}}
{{- range list "admin" "app" "monitor" -}}
  {{- $tokens = append $tokens (dict "name" . "roles" (list .) "hash" (printf "${%s_HASH}" (upper .))) -}}
{{- end -}}
{{- $own := dict
  "memory" (dict "limit" (printf "%smb" (include "ringcache.memoryMiB" .)))
  "auth" (dict "tokens" $tokens "secret" "${NODE_SECRET}")
  "tls" (dict "ca" "/etc/ringcache/tls/ca.crt" "cert" "/etc/ringcache/tls/tls.crt" "key" "/etc/ringcache/tls/tls.key" "clients" "certificate-or-token") -}}
{{- if $config.snapshots -}}
  {{- $_ := set $config.snapshots "stopTimeout" (printf "%ds" (int .Values.stopTimeoutSeconds)) -}}
{{- end -}}
{{- mergeOverwrite (dict "name" (include "ringcache.name" .)) $config $own | toYaml -}}
{{- end }}
