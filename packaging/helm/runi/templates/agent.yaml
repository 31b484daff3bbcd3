{{- $agent := list . "agent" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "runi.metadata" $agent | nindent 2 }}
spec:
  clusterIP: None
  # An agent can receive executors before its first probe.
  publishNotReadyAddresses: true
  selector:
    {{- include "runi.selector" $agent | nindent 4 }}
  {{- if .Values.agent.executors }}
  ports:
    - { name: executors, port: 7412, targetPort: executors }
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "runi.metadata" $agent | nindent 2 }}
spec:
  serviceName: {{ include "runi.fullname" . }}-agent
  replicas: {{ .Values.agent.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "runi.selector" $agent | nindent 6 }}
  template:
    metadata:
      {{- include "runi.podMetadata" $agent | nindent 6 }}
    spec:
      {{- include "runi.podSettings" $agent | nindent 6 }}
      containers:
        - name: runi
          {{- include "runi.container" $agent | nindent 10 }}
          args:
            - --data-root=/srv/runi
            {{- if .Values.agent.executors }}
            {{- include "runi.executorArgs" $agent | nindent 12 }}
            {{- end }}
            {{- range $name, $value := .Values.agent.labels }}
            - {{ printf "--label=%s=%s" $name $value | quote }}
            {{- end }}
            {{- range .Values.agent.taints }}
            - {{ printf "--taint=%s" . | quote }}
            {{- end }}
            {{- range .Values.agent.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- if .Values.agent.executors }}
          ports:
            - { name: executors, containerPort: 7412 }
          {{- end }}
          # Ready once it has joined. The servers detect an agent that hangs, and move its runs.
          readinessProbe:
            {{- if .Values.agent.executors }}
            tcpSocket: { port: executors }
            {{- else }}
            exec: { command: [test, -e, /var/lib/runi/state/node.json] }
            {{- end }}
            periodSeconds: 10
            timeoutSeconds: 5
          volumeMounts:
            {{- include "runi.volumeMounts" $agent | nindent 12 }}
            - { name: join, mountPath: /etc/runi/join, readOnly: true }
      volumes:
        {{- include "runi.volumes" $agent | nindent 8 }}
        - name: join
          secret: { secretName: {{ include "runi.tokenSecret" . | quote }}, optional: true }
  volumeClaimTemplates:
    {{- include "runi.stateClaim" $agent | nindent 4 }}
