{{- include "ringcache.checkSections" . -}}
{{- if include "ringcache.createsAccount" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ringcache.serviceAccount" . | quote }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
