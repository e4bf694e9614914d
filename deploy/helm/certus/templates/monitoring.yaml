{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "certus.metadata" (dict "top" . "labels" .Values.monitoring.labels) }}
spec:
  selector:
    matchLabels:
      {{- include "certus.selector" . | nindent 6 }}
  # The alert rules expect the job `certus`.
  jobLabel: app.kubernetes.io/name
  endpoints:
    - port: metrics
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "certus.metadata" (dict "top" . "labels" .Values.monitoring.labels) }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
