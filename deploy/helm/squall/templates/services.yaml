{{- $root := . -}}
{{- range $role := list "master" "worker" }}
---
# A headless service gives each pod a DNS name that resolves before the pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "squall.name" $root }}-{{ $role }}
  labels: {{- include "squall.labels" $root | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "squall.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ $role }}
  ports:
    - name: grpc
      port: {{ if eq $role "master" }}7400{{ else }}7500{{ end }}
    - name: http
      port: {{ if eq $role "master" }}7401{{ else }}7501{{ end }}
    {{- if eq $role "master" }}
    - name: postgres
      port: 7432
    {{- end }}
---
# Limits evictions, so that masters keep their quorum and a worker's executors have somewhere to go.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "squall.name" $root }}-{{ $role }}
  labels: {{- include "squall.labels" $root | nindent 4 }}
spec:
  maxUnavailable: {{ if eq $role "master" }}1{{ else }}{{ $root.Values.workers.maxUnavailable }}{{ end }}
  selector:
    matchLabels:
      {{- include "squall.labels" $root | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
{{- end }}
