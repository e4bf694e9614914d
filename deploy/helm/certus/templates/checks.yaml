{{- /* Refuses values that Kubernetes would accept, but with which the managers cannot run. Makes no objects. */ -}}
{{- $name := include "certus.name" . }}

{{- /* The label controller-revision-hash of a pod is 11 characters longer, and may have 63. */ -}}
{{- if gt (len $name) 52 }}
{{- fail (printf "the name %s has %d characters, but a StatefulSet may have 52: choose a shorter one with --set fullnameOverride=NAME" $name (len $name)) }}
{{- end }}

{{- /* The Services need a label of RFC 1035, and YAML must read it as a string. */ -}}
{{- if or (not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name)) (ne (toYaml $name) $name) }}
{{- fail (printf "%s cannot be the name of a Service: choose another one with --set fullnameOverride=NAME" $name) }}
{{- end }}

{{- if and .Values.cluster (include "certus.hasArgument" (list . "--cluster")) }}
{{- fail "the cluster is named twice: remove --cluster from extraArgs" }}
{{- end }}

{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled=false has no effect here: name it as the `condition` of this dependency in the parent's Chart.yaml" }}
{{- end }}

{{- if and .Values.service.externalTrafficPolicy (eq .Values.service.type "ClusterIP") }}
{{- fail "service.externalTrafficPolicy needs service.type NodePort or LoadBalancer" }}
{{- end }}

{{- $cluster := printf "%s.%s" $name .Release.Namespace }}
{{- $isNamed := or .Values.cluster (include "certus.hasArgument" (list . "--cluster")) }}
{{- if and .Release.IsInstall (not $isNamed) (gt (len $cluster) 50) }}
{{- fail (printf "the cluster's name %s has %d characters, but may have 50: choose a shorter one with --set cluster=NAME" $cluster (len $cluster)) }}
{{- end }}

{{- /* Managers without a majority cannot remove the others any more. `helm template` looks nothing up. */ -}}
{{- if .Release.IsUpgrade }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if lt (int .Values.replicas) (int (dig "spec" "replicas" 0 $set)) }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (print $name "-join") }}
{{- $managers := dig "data" "managers" "" $secret | b64dec | splitList "," | len }}
{{- if le (mul 2 .Values.replicas) $managers }}
{{- fail (printf "the cluster has %d managers, and would lose its majority with replicas=%d: first run `certus manager remove` for each pod from %s-%d on" $managers (int .Values.replicas) $name (int .Values.replicas)) }}
{{- end }}
{{- end }}
{{- end }}
