{{/* Warns about values that have no effect. The schema accepts them, because they may be YAML anchors or belong to
another tool. */}}
{{- define "ringcache.warnings" -}}
{{- $known := splitList " " "global enabled replicas replicaCount image memoryMiB cpu resources stopTimeoutSeconds storage config secrets zones serviceMonitor clusterDomain listenHost ports env extraVolumes extraVolumeMounts serviceAccount podSecurityContext securityContext priorityClassName podLabels podAnnotations jobSidecar nodeSelector tolerations affinity" -}}
{{- $sections := dict "image" "repository tag pullPolicy pullSecrets" "resources" "requests limits" "storage" "size className" "secrets" "tls auth" "zones" "enabled label" "serviceMonitor" "enabled interval labels" "ports" "grpc http" "serviceAccount" "create name annotations" -}}
{{- $meant := dict "memory" "memoryMiB" "memorymb" "memoryMiB" "persistence" "storage" "storage.storageclass" "storage.className" "storage.storageclassname" "storage.className" "extraenv" "env" "extraenvvars" "env" "imagepullsecrets" "image.pullSecrets" "containersecuritycontext" "securityContext" "securitycontext.fsgroup" "podSecurityContext.fsGroup" "volumes" "extraVolumes" "volumemounts" "extraVolumeMounts" "access" "config.access" "regions" "config.regions" -}}
{{- range $known }}{{ $_ := set $meant (lower .) . }}{{ end -}}
{{- $unread := list -}}
{{- range $name, $value := .Values -}}
  {{- if and $value (not (has $name $known)) }}{{ $unread = append $unread $name }}{{ end -}}
{{- end -}}
{{- range $section, $names := $sections -}}
  {{- range $name, $value := get $.Values $section | default dict -}}
    {{- if and $value (not (has $name (splitList " " $names))) }}{{ $unread = append $unread (print $section "." $name) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range list "podSecurityContext.enabled" "securityContext.enabled" "securityContext.fsGroup" -}}
  {{- $path := splitList "." . -}}
  {{- if hasKey (get $.Values (first $path) | default dict) (last $path) }}{{ $unread = append $unread . }}{{ end -}}
{{- end -}}
{{- range $unread }}
Warning: the chart does not read the value {{ . }}.{{ with get $meant (lower .) }} Use {{ . }}.{{ end }}
{{- end -}}
{{- $replicas := include "ringcache.replicas" . -}}
{{- if and .Values.replicaCount (ne (int .Values.replicaCount) (int $replicas)) }}
Warning: the chart ignores replicaCount, and runs {{ $replicas }} nodes. Use replicas.
{{- end -}}
{{- with include "ringcache.unmetMiB" . }}
Warning: the chart ignores resources, because the node does not fit. Raise resources.limits.memory to {{ . }}Mi or more.
{{- end -}}
{{- end }}
