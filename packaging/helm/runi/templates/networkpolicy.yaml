{{- if .Values.networkPolicy.enabled }}
{{- if and (or .Values.ingress.enabled (ne .Values.service.type "ClusterIP")) (not .Values.networkPolicy.clients) }}
{{- fail "the network policy would block the ingress controller or load balancer; add it to networkPolicy.clients" }}
{{- end }}
{{- $nodes := dict "podSelector" (dict "matchLabels" (include "runi.selectorLabels" . | fromYaml)) }}
{{- range $role := list "server" "agent" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "runi.metadata" (list $ $role) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "runi.selector" (list $ $role) | nindent 6 }}
  policyTypes: [Ingress{{ if $.Values.networkPolicy.egress }}, Egress{{ end }}]
  {{- $rules := list }}
  {{- if eq $role "server" }}
  {{- $rules = append $rules (dict "ports" (list (dict "port" 7411)) "from" (prepend $.Values.networkPolicy.clients $nodes)) }}
  {{- end }}
  {{- if and $.Values.agent.executors (or (eq $role "agent") $.Values.server.runScenarios) }}
  {{- $rules = append $rules (dict "ports" (list (dict "port" 7412)) "from" (list $nodes)) }}
  {{- end }}
  ingress:
    {{- toYaml $rules | nindent 4 }}
  {{- with $.Values.networkPolicy.egress }}
  egress:
    - ports: [{ port: 7411 }, { port: 7412 }]
      to:
        {{- toYaml (list $nodes) | nindent 8 }}
    - ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
