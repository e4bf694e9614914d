{{- if .Values.podCertificates }}
{{- $name := printf "%s.%s" .Release.Name .Release.Namespace }}
# The managers see all requests of pods, but answer and publish roots for their own signer only.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-signer
  labels:
    {{- include "certus.labels" . | nindent 4 }}
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [podcertificaterequests]
    verbs: [watch]
  - apiGroups: [certificates.k8s.io]
    resources: [podcertificaterequests/status]
    verbs: [update]
  - apiGroups: [certificates.k8s.io]
    resources: [clustertrustbundles]
    resourceNames: ["{{ $name }}.svc:pods:roots"]
    verbs: [create, patch]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [{{ $name }}.svc/pods]
    verbs: [sign, attest]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-signer
  labels:
    {{- include "certus.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}-signer
subjects:
  - kind: ServiceAccount
    name: {{ .Release.Name }}
    namespace: {{ .Release.Namespace }}
{{- end }}
