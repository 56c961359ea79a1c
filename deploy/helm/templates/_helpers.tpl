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

{{/* Renders the whole cluster.yaml. */}}
{{- define "ringcache.clusterYaml" -}}
{{- $name := include "ringcache.name" . -}}
{{ include "ringcache.settings" . }}
nodes:
{{- range until (int (include "ringcache.replicas" .)) }}
- id: {{ $name }}-{{ . }}
  address: {{ $name }}-{{ . }}.{{ include "ringcache.domain" $ }}:{{ $.Values.ports.grpc }}
  listen: '{{ $.Values.listenHost }}:{{ $.Values.ports.grpc }}'
  http: '{{ $.Values.listenHost }}:{{ $.Values.ports.http }}'
  dataDir: /var/lib/ringcache/data
  {{- if $.Values.zones.enabled }}
  zone: ZONE_OF({{ $name }}-{{ . }})
  {{- end }}
{{- end }}
{{- end }}

{{/* A checksum of everything in the release except its rules, regions and groups. */}}
{{- define "ringcache.otherValues" -}}
{{- list .Chart.Version (omit .Values "config") (omit (.Values.config | default dict) "access" "regions" "groups") | toJson | sha256sum -}}
{{- end }}

{{/* Renders "true" if the cluster can lose a node, and otherwise nothing. */}}
{{- define "ringcache.isRedundant" -}}
{{- $config := .Values.config | default dict -}}
{{- $isRedundant := and (ge (int (include "ringcache.replicas" .)) 3) (ge (int (dig "replication" "factor" 3 $config)) 2) -}}
{{- range dig "groups" dict $config -}}
  {{- $group := . | default dict -}}
  {{- if or (eq (int $group.factor) 1) (eq (len ($group.nodes | default list)) 1) }}{{ $isRedundant = false }}{{ end -}}
{{- end -}}
{{- if $isRedundant }}true{{ end -}}
{{- end }}

{{/* The addresses for applications, separated by commas. They name the Service if the certificate covers it, and otherwise up to three pods. */}}
{{- define "ringcache.addresses" -}}
{{- $domain := include "ringcache.domain" . -}}
{{- $secret := (lookup "v1" "Secret" .Release.Namespace (include "ringcache.tlsSecret" .)).data | default dict -}}
{{- $isCovered := not (or $secret .Values.secrets.tls) -}}
{{- $pem := get $secret "tls.crt" | b64dec | regexFind "BEGIN CERTIFICATE-----[^-]*" | trimPrefix "BEGIN CERTIFICATE-----" -}}
{{- $certificate := $pem | nospace | b64dec -}}
{{- range list $domain (regexReplaceAll "^[^.]+" $domain "*") -}}
  {{- /* In a certificate, a DNS name is the byte 0x82, followed by the name's length and the name. */ -}}
  {{- if contains (printf "\x82%c%s" (len .) .) $certificate }}{{ $isCovered = true }}{{ end -}}
{{- end -}}
{{- if $isCovered -}}
  {{ $domain }}:{{ .Values.ports.grpc }}
{{- else -}}
  {{- range until (int (min 3 (include "ringcache.replicas" .))) -}}
    {{ if . }},{{ end }}{{ include "ringcache.name" $ }}-{{ . }}.{{ $domain }}:{{ $.Values.ports.grpc }}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The labels and annotations of a pod that runs to its end. The arguments are the chart's context and the pod's name label, which keeps the Service from selecting it. */}}
{{- define "ringcache.taskMetadata" -}}
{{- $values := (first .).Values -}}
{{- $labels := dict "app.kubernetes.io/name" (last .) "app.kubernetes.io/instance" (first .).Release.Name -}}
{{- /* In a service mesh with strict mTLS, the pod needs the mesh's proxy. As a native sidecar, the proxy starts before the task and ends with it. */ -}}
{{- $annotations := dict "sidecar.istio.io/nativeSidecar" "true" "config.alpha.linkerd.io/proxy-enable-native-sidecar" "true" -}}
{{- range $key, $value := $values.podAnnotations -}}
  {{- if regexMatch "(istio|linkerd)[.]io/" $key }}{{ $_ := merge $annotations (dict $key $value) }}{{ end -}}
{{- end -}}
{{- if eq (toString $values.jobSidecar) "false" -}}
  {{- $_ := set $labels "sidecar.istio.io/inject" "false" -}}
  {{- $annotations = dict "linkerd.io/inject" "disabled" -}}
{{- end -}}
{{- dict "labels" (merge $labels ($values.podLabels | default dict)) "annotations" $annotations | toYaml -}}
{{- end }}

{{/* The resources of such a pod. It has a CPU limit if the nodes have one, because a quota may require that. */}}
{{- define "ringcache.taskResources" -}}
{{- $limits := dict "memory" "256Mi" -}}
{{- if ((.Values.resources | default dict).limits).cpu }}{{ $_ := set $limits "cpu" "1" }}{{ end -}}
{{- dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" $limits | toJson -}}
{{- end }}

{{/* Refuses a section of the values that was set to null, which also removes its defaults. Every template includes this first, because Helm reports only the first error. */}}
{{- define "ringcache.checkSections" -}}
{{- range list "image" "storage" "secrets" "zones" "serviceMonitor" "ports" -}}
  {{- if not (kindIs "map" (get $.Values .)) -}}
    {{- fail (printf "%s cannot be null: leave it out to get its defaults%s" . (ternary ". Every node needs a volume for its identity and its votes. To write no snapshots, set config.snapshots to null" "" (eq . "storage"))) -}}
  {{- end -}}
{{- end -}}
{{- end }}
