{{/* Converts a Kubernetes quantity to whole MiB. The first argument is the quantity. The second is the unit, in bytes, to assume if the quantity has no suffix. */}}
{{- define "ringcache.mebibytes" -}}
{{- $text := index . 0 | toJson | trimAll "\"" -}}
{{- $number := regexFind "^[0-9.]+" $text -}}
{{- $units := dict "" (index . 1) "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- divf (mulf $number (get $units (trimPrefix $number $text))) 1048576 | floor | int64 -}}
{{- end }}

{{/* Converts a Kubernetes CPU quantity to millicores. */}}
{{- define "ringcache.millicores" -}}
{{- $text := toString . -}}
{{- mulf (trimSuffix "m" $text) (ternary 1 1000 (hasSuffix "m" $text)) | int64 -}}
{{- end }}

{{/* Renders the required memory in MiB if `resources.limits.memory` is too low, and otherwise nothing. The node needs `memoryMiB`, or 256 MiB if that is unset. Probes and commands need another 128 MiB. */}}
{{- define "ringcache.unmetMiB" -}}
{{- with ((.Values.resources | default dict).limits).memory -}}
  {{- $needed := add (include "ringcache.mebibytes" (list ($.Values.memoryMiB | default 256) 1048576)) 128 -}}
  {{- if lt (include "ringcache.mebibytes" (list . 1) | int64) $needed }}{{ $needed }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Renders `.Values.resources`. If its memory limit is too low for a node, nothing is rendered, because the value was probably meant for another program. */}}
{{- define "ringcache.givenResources" -}}
{{- if not (include "ringcache.unmetMiB" .) }}{{ .Values.resources | default dict | toYaml }}{{ end -}}
{{- end }}

{{/* Computes a node's `memory.limit` in MiB. */}}
{{- define "ringcache.memoryMiB" -}}
{{- $own := 1024 -}}
{{- with ((include "ringcache.givenResources" . | fromYaml).limits).memory -}}
  {{- $own = sub (include "ringcache.mebibytes" (list . 1)) 128 -}}
{{- end -}}
{{- with .Values.memoryMiB }}{{ $own = include "ringcache.mebibytes" (list . 1048576) | int }}{{ end -}}
{{- if lt $own 128 }}{{ fail "a node needs more memory: set memoryMiB to at least 128" }}{{ end -}}
{{- $own -}}
{{- end }}

{{/* Renders the `resources` of a node's container, with missing values derived from `memoryMiB` and `cpu`. */}}
{{- define "ringcache.resources" -}}
{{- $given := include "ringcache.givenResources" . | fromYaml -}}
{{- $requested := include "ringcache.mebibytes" (list (($given.requests).memory | default 0) 1) | int -}}
{{- $needed := add (include "ringcache.memoryMiB" .) 128 -}}
{{- $memory := ($given.limits).memory | default (ternary ($given.requests).memory (printf "%dMi" $needed) (ge $requested $needed)) -}}
{{- $cpu := .Values.cpu | default ($given.limits).cpu | default "500m" | toString -}}
{{- /* The CPU request is capped at the limit, because Kubernetes refuses a higher request. */ -}}
{{- with ($given.limits).cpu -}}
  {{- if lt (include "ringcache.millicores" . | int) (include "ringcache.millicores" $cpu | int) }}{{ $cpu = toString . }}{{ end -}}
{{- end -}}
{{- dict
  "requests" (merge ($given.requests | default dict) (dict "cpu" $cpu "memory" $memory))
  "limits" (merge ($given.limits | default dict) (dict "memory" $memory)) | toYaml -}}
{{- end }}
