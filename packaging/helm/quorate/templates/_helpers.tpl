{{/* The name of everything in this release. */}}
{{- define "quorate.name" -}}
{{- if contains "quorate" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ printf "%s-quorate" .Release.Name | trunc 50 | trimSuffix "-" }}{{ end }}
{{- end }}

{{/* Labels by which services find the pods. They never change. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: node
{{- end }}

{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end }}

{{- define "quorate.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The domain in which each pod has a name. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The addresses of all nodes for each other. */}}
{{- define "quorate.join" -}}
{{- $all := list }}
{{- range $number := untilStep 1 (int (add1 .Values.replicas)) 1 }}
{{- $all = append $all (printf "%s-%d.%s:2381" (include "quorate.name" $) $number (include "quorate.domain" $)) }}
{{- end }}
{{- join "," $all }}
{{- end }}

{{/*
The names by which HTTP requests reach a pod. Nodes also accept the first part of each alone.
SERVICE.NAMESPACE is left out: with a namespace such as `dev` it is a public domain.
*/}}
{{- define "quorate.httpNames" -}}
{{- $service := printf "%s.%s.svc" (include "quorate.name" .) .Release.Namespace }}
{{- $nodes := include "quorate.domain" . }}
{{- $all := list }}
{{- range $name := list $service $nodes (printf "$(POD).%s" $nodes) }}
{{- $all = concat $all (list $name (printf "%s.%s" $name ($.Values.clusterDomain | default "cluster.local"))) }}
{{- end }}
{{- join "," (concat $all (.Values.httpNames | default list)) }}
{{- end }}

{{- define "quorate.security" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- define "quorate.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch
seccompProfile: { type: RuntimeDefault }
{{- end }}
