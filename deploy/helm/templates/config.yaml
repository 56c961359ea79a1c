{{- $name := include "ringcache.name" . -}}
{{- if or (lt (int .Values.replicas) 1) (gt (int .Values.replicas) 100) }}{{ fail "replicas must be from 1 to 100" }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ringcache.labels" . | nindent 4 }}
data:
  cluster.yaml: |
    {{- include "ringcache.settings" . | nindent 4 }}
    nodes:
    {{- range until (int .Values.replicas) }}
    - id: {{ $name }}-{{ . }}
      address: {{ $name }}-{{ . }}.{{ include "ringcache.domain" $ }}:{{ $.Values.ports.grpc }}
      listen: '{{ $.Values.listenHost }}:{{ $.Values.ports.grpc }}'
      http: '{{ $.Values.listenHost }}:{{ $.Values.ports.http }}'
      dataDir: /var/lib/ringcache/data
      {{- if $.Values.zones.enabled }}
      zone: ZONE_OF({{ $name }}-{{ . }})
      {{- end }}
    {{- end }}
  {{- if .Values.zones.enabled }}
  zones.mjs: |
    {{- .Files.Get "zones.mjs" | nindent 4 }}
  {{- end }}
