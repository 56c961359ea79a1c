{{- include "ringcache.checkSections" . -}}
{{- $name := include "ringcache.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
data:
  cluster.yaml: |
    {{- include "ringcache.clusterYaml" . | nindent 4 }}
  other-values: {{ include "ringcache.otherValues" . | quote }}
  {{- if .Values.zones.enabled }}
  zones.mjs: |
    {{- .Files.Get "zones.mjs" | nindent 4 }}
  {{- end }}
