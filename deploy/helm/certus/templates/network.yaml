# For all clients.
apiVersion: v1
kind: Service
{{ include "certus.metadata" (dict "top" . "labels" .Values.service.labels "annotations" .Values.service.annotations) }}
spec:
  type: {{ .Values.service.type }}
  {{- range $key := list "ipFamilyPolicy" "ipFamilies" "loadBalancerClass" "loadBalancerSourceRanges" "externalTrafficPolicy" }}
  {{- with get $.Values.service $key }}
  {{- dict $key . | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "certus.selector" . | nindent 4 }}
  ports:
    - name: managers
      port: 7443
      targetPort: managers
      protocol: TCP
    - name: acme
      port: 7444
      targetPort: acme
      protocol: TCP
---
# Gives each manager a name. Managers must find each other before they are ready.
apiVersion: v1
kind: Service
{{ include "certus.metadata" (dict "top" . "suffix" "-peers") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "certus.selector" . | nindent 4 }}
  ports:
    - name: managers
      port: 7443
      targetPort: managers
      protocol: TCP
    - name: metrics
      port: 9464
      targetPort: metrics
      protocol: TCP
{{- if .Values.networkPolicy.enabled }}
---
# Kubelet, which asks for the health at port 7445, needs no rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "certus.metadata" (dict "top" .) }}
spec:
  podSelector:
    matchLabels:
      {{- include "certus.selector" . | nindent 6 }}
  policyTypes:
    - Ingress
  ingress:
    - ports:
        - port: managers
          protocol: TCP
        - port: acme
          protocol: TCP
    {{- with .Values.networkPolicy.metricsFrom }}
    - ports:
        - port: metrics
          protocol: TCP
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
