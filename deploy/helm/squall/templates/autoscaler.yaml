{{- with .Values.workers.autoscaling }}
{{- if .enabled }}
{{- if or (lt (int .minReplicas) 1) (lt (int .maxReplicas) (int .minReplicas)) }}
{{- fail "workers.autoscaling needs 1 <= minReplicas <= maxReplicas" }}
{{- end }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "squall.name" $ }}-worker
  labels: {{- include "squall.labels" $ | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: {{ include "squall.name" $ }}-worker }
  minReplicas: {{ .minReplicas }}
  maxReplicas: {{ .maxReplicas }}
  metrics:
    # Kubernetes adds up the masters' series. Followers export 0, so the sum is the leader's value.
    - type: External
      external:
        metric:
          name: squall_master_workers_wanted
          {{- with .metricLabels }}
          selector: { matchLabels: {{ toJson . }} }
          {{- end }}
        target: { type: AverageValue, averageValue: "1" }
  behavior:
    scaleDown:
      stabilizationWindowSeconds: {{ .scaleDownAfterSeconds }}
      # A worker migrates its executors when it gets SIGTERM. One leaves at a time, so that the others can take them.
      policies:
        - { type: Pods, value: 1, periodSeconds: 120 }
{{- end }}
{{- end }}
