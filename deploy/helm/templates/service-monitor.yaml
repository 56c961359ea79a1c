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
        # Prometheus dials IP addresses, and the certificate is for every name in this domain.
        serverName: metrics.{{ include "ringcache.domain" . }}
        ca:
          secret: { name: {{ include "ringcache.tlsSecret" . | quote }}, key: ca.crt }
      authorization:
        credentials: { name: {{ include "ringcache.authSecret" . | quote }}, key: monitor-token }
      relabelings:
        # The alert rules and the Grafana dashboard expect one job for each cluster, whose name begins with ringcache.
        - { action: replace, targetLabel: job, replacement: ringcache/{{ .Release.Namespace }}/{{ .Release.Name }} }
{{- end }}
