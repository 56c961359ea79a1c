{{- include "ringcache.checkSections" . -}}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ringcache.name" . }}
  labels:
    {{- include "ringcache.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "ringcache.selector" . | nindent 6 }}
  endpoints:
    - port: http
      scheme: https
      interval: {{ .Values.serviceMonitor.interval }}
      tlsConfig:
        # A server name is needed because Prometheus connects by IP address. The certificate covers every name in this
        # domain.
        serverName: metrics.{{ include "ringcache.domain" . }}
        ca:
          secret: { name: {{ include "ringcache.tlsSecret" . | quote }}, key: ca.crt }
      authorization:
        credentials: { name: {{ include "ringcache.authSecret" . | quote }}, key: monitor-token }
      relabelings:
        # The job label is set because the alert rules and the Grafana dashboard expect one job per cluster, with a name
        # that begins with ringcache.
        - { action: replace, targetLabel: job, replacement: ringcache/{{ .Release.Namespace }}/{{ .Release.Name }} }
{{- end }}
