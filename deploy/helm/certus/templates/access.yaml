{{- $name := include "certus.name" . -}}
# In this Secret the managers find each other. Keep it as long as the volumes: without it, a manager that has lost its volume
# would create a second cluster. The managers write its data, so it has none here, and an upgrade does not change it.
apiVersion: v1
kind: Secret
{{ include "certus.metadata" (dict "top" . "suffix" "-join" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
type: Opaque
---
# Gets the token of the first operator.
apiVersion: v1
kind: Secret
{{ include "certus.metadata" (dict "top" . "suffix" "-operator") }}
type: Opaque
{{- $account := .Values.serviceAccount | default dict }}
{{- if dig "create" true $account }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "certus.metadata" (dict "top" . "name" $account.name "annotations" $account.annotations) }}
automountServiceAccountToken: false
{{- end }}
---
# Grant nobody else these rights: who can read or change the first Secret can become a manager.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "certus.metadata" (dict "top" .) }}
rules:
  - apiGroups:
      - ""
    resources:
      - secrets
    resourceNames:
      - {{ $name }}-join
      - {{ $name }}-operator
    verbs:
      - get
      - patch
      - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "certus.metadata" (dict "top" .) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "certus.serviceAccount" . }}
    namespace: {{ .Release.Namespace | toYaml }}
