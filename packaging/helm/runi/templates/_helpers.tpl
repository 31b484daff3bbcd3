{{/* Leaves room for the suffixes: the name of a StatefulSet is limited to 52 characters. */}}
{{- define "runi.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-runi" .Release.Name) (contains "runi" .Release.Name) -}}
{{- default $name .Values.fullnameOverride | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{- define "runi.selectorLabels" -}}
app.kubernetes.io/name: runi
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "runi.labels" -}}
{{ include "runi.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The templates that take a list expect the root context, and "server" or "agent". */}}
{{- define "runi.selector" -}}
{{ include "runi.selectorLabels" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "runi.metadata" -}}
name: {{ include "runi.fullname" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "runi.labels" (first .) | nindent 2 }}
  app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* The DNS name of a headless Service. */}}
{{- define "runi.domain" -}}
{{- $root := first . -}}
{{ include "runi.fullname" $root }}-{{ last . }}.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end -}}

{{- define "runi.image" -}}
{{- $repository := required "set image.repository" .Values.image.repository -}}
{{- if .Values.image.digest -}}
{{ $repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ $repository }}:{{ .Values.image.tag | default (printf "v%s" .Chart.AppVersion) }}
{{- end -}}
{{- end -}}

{{- define "runi.publicUrl" -}}
{{- if .Values.publicUrl -}}
{{ .Values.publicUrl }}
{{- else if .Values.ingress.enabled -}}
https://{{ .Values.ingress.host }}
{{- end -}}
{{- end -}}

{{- define "runi.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "runi.fullname" .) "default" .Values.serviceAccount.create) }}
{{- end -}}

{{- define "runi.tokenSecret" -}}
{{ .Values.agent.tokenSecret | default (printf "%s-agent-token" (include "runi.fullname" .)) }}
{{- end -}}

{{- define "runi.dataClaim" -}}
{{ .Values.data.existingClaim | default (printf "%s-data" (include "runi.fullname" .)) }}
{{- end -}}
