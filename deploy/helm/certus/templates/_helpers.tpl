{{/*
`helm upgrade --reuse-values` passes the values of the installed chart, without the defaults of this one. So every template must
work if a value is absent.
*/}}

{{/* The name of the StatefulSet, with which the names of all other objects begin. */}}
{{- define "certus.name" -}}
{{- if .Values.fullnameOverride -}}
{{ .Values.fullnameOverride }}
{{- else if .Values.nameOverride -}}
{{ .Release.Name }}-{{ .Values.nameOverride }}
{{- else -}}
{{ .Release.Name }}
{{- end -}}
{{- end }}

{{- define "certus.serviceAccount" -}}
{{ (.Values.serviceAccount).name | default (include "certus.name" .) }}
{{- end }}

{{/* Kubernetes refuses an upgrade that changes these labels. */}}
{{- define "certus.selector" -}}
app.kubernetes.io/name: certus
app.kubernetes.io/instance: {{ include "certus.name" . }}
{{- end }}

{{/* Takes the context and further labels. None of them replaces a label of the chart. */}}
{{- define "certus.labels" -}}
{{- $top := first . -}}
{{ include "certus.selector" $top }}
app.kubernetes.io/version: {{ $top.Chart.AppVersion | quote }}
{{- $further := merge (dict) (last . | default dict) ($top.Values.commonLabels | default dict) }}
{{- with omit $further "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/version" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/*
The metadata of an object. Takes `top`, the context, and optionally `name` or its `suffix`, `labels`, `annotations`, and `global` for
an object without a namespace.
*/}}
{{- define "certus.metadata" -}}
metadata:
  name: {{ .name | default (print (include "certus.name" .top) (.suffix | default "")) }}
  {{- if not .global }}
  namespace: {{ .top.Release.Namespace | toYaml }}
  {{- end }}
  labels:
    {{- include "certus.labels" (list .top .labels) | nindent 4 }}
  {{- with merge (dict) (.annotations | default dict) (.top.Values.commonAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* Takes the context and an option. Is not empty if `extraArgs` has that option. */}}
{{- define "certus.hasArgument" -}}
{{- range (first .).Values.extraArgs }}
{{- if eq (splitList "=" . | first) (last $) }}true{{ end }}
{{- end }}
{{- end }}

{{- define "certus.podSecurityContext" -}}
{{- /* With another fsGroupChangePolicy, each start makes the keys readable for the group. */ -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* Reused values of a chart without podSecurityContext lack these keys. The user who owns the volumes must stay. */ -}}
{{- if not (and (hasKey .Values "enabled") (hasKey .Values "openshift")) }}
{{- $context = merge $context (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
{{- $given := .Values.podSecurityContext | default dict }}
{{- if .Values.openshift }}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- $given = omit $given "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
{{- include "certus.override" (list $context $given) }}
{{- end }}

{{- define "certus.securityContext" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- include "certus.override" (list $context (.Values.securityContext | default dict)) }}
{{- end }}

{{/* Takes two maps. Returns the first with the keys of the second as YAML. A null removes a key. */}}
{{- define "certus.override" -}}
{{- $result := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $result $key }}
{{- else }}
{{- $_ := set $result $key $value }}
{{- end }}
{{- end }}
{{- toYaml $result }}
{{- end }}
