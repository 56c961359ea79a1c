{{- include "ringcache.checkSections" . -}}
{{- if .Values.zones.enabled }}
{{- $name := include "ringcache.name" . }}
{{- /* The ClusterRole's name includes the release's namespace, because a ClusterRole has no namespace of its own. */}}
{{- range $kind, $resource := dict "Role" "pods" "ClusterRole" "nodes" }}
{{- $role := ternary $name (printf "%s.%s" $name $.Release.Namespace) (eq $kind "Role") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $role }}
  labels: {{- include "ringcache.labels" $ | nindent 4 }}
rules:
  - { apiGroups: [''], resources: [{{ $resource }}], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  labels: {{- include "ringcache.labels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "ringcache.serviceAccount" $ | quote }}, namespace: {{ quote $.Release.Namespace }} }
{{- end }}
{{- end }}
