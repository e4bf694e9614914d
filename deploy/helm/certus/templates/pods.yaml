{{- /* The rights outside of the release's namespace that pods with a sidecar can use. */ -}}
{{- $tokenReview := ne (toString .Values.tokenReview) "false" }}
{{- if or $tokenReview .Values.publishRoots }}
{{- $name := printf "%s.%s-pods" (include "certus.name" .) .Release.Namespace }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "certus.metadata" (dict "top" . "name" $name "global" true) }}
rules:
  {{- if $tokenReview }}
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  {{- end }}
  {{- if .Values.publishRoots }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "certus.name" . }}-root]
    verbs: [create, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "certus.metadata" (dict "top" . "name" $name "global" true) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "certus.serviceAccount" . }}
    namespace: {{ .Release.Namespace | toYaml }}
{{- end }}
