{{- include "ringcache.checkSections" . -}}
{{- /* `helm test` runs this pod. It reaches the cluster as an application does, and changes nothing. */ -}}
{{- $name := include "ringcache.name" . -}}
{{- $pods := list -}}
{{- range until (int (include "ringcache.replicas" .)) -}}
  {{- $pods = append $pods (printf "%s-%d.%s:%v" $name . (include "ringcache.domain" $) $.Values.ports.grpc) -}}
{{- end -}}
{{- $metadata := include "ringcache.taskMetadata" (list . "ringcache-test") | fromYaml -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels: {{ toJson $metadata.labels }}
  annotations: {{ merge (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") $metadata.annotations | toJson }}
spec:
  restartPolicy: Never
  {{- with include "ringcache.serviceAccount" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "ringcache.pod" . | nindent 2 }}
  {{- with (.Values.affinity | default dict).nodeAffinity }}
  affinity: { nodeAffinity: {{ toJson . }} }
  {{- end }}
  containers:
    - name: test
      {{- include "ringcache.container" . | nindent 6 }}
      command:
        - sh
        - -exc
        - |
          ringcache health --member --timeout 20s --address {{ join "," $pods }}
          ringcache status --timeout 20s
          {{- if include "ringcache.isRedundant" . }}
          ringcache cluster safe --timeout 20s
          {{- end }}
      env:
        - { name: RINGCACHE_ADDRESS, value: {{ include "ringcache.addresses" . | quote }} }
        - name: RINGCACHE_CA
          valueFrom: { secretKeyRef: { name: {{ include "ringcache.tlsSecret" . | quote }}, key: ca.crt } }
        - name: RINGCACHE_TOKEN
          valueFrom: { secretKeyRef: { name: {{ include "ringcache.authSecret" . | quote }}, key: admin-token } }
      resources: {{ include "ringcache.taskResources" . }}
