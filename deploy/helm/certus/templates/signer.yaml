{{- if .Values.podCertificates }}
{{- $name := printf "%s.%s" (include "certus.name" .) .Release.Namespace }}
# The managers see all requests of pods, but answer and publish roots for their own signer only.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "certus.metadata" (dict "top" . "name" (print $name "-signer") "global" true) }}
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
{{ include "certus.metadata" (dict "top" . "name" (print $name "-signer") "global" true) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}-signer
subjects:
  - kind: ServiceAccount
    name: {{ include "certus.serviceAccount" . }}
    namespace: {{ .Release.Namespace | toYaml }}
{{- end }}
