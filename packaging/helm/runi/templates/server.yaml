{{- $server := list . "server" -}}
{{- $hasExecutors := and .Values.server.runScenarios .Values.agent.executors -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "runi.metadata" $server | nindent 2 }}
spec:
  clusterIP: None
  # Servers become ready by electing a leader, so they must find each other before that.
  publishNotReadyAddresses: true
  selector:
    {{- include "runi.selector" $server | nindent 4 }}
  ports:
    - { name: https, port: 7411, targetPort: https }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "runi.metadata" $server | nindent 2 }}
spec:
  serviceName: {{ include "runi.fullname" . }}-server
  replicas: {{ .Values.server.replicas }}
  # After an outage, the first server cannot become ready without the others.
  podManagementPolicy: Parallel
  # Lets a restarted server catch up before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "runi.selector" $server | nindent 6 }}
  template:
    metadata:
      {{- include "runi.podMetadata" $server | nindent 6 }}
    spec:
      {{- include "runi.podSettings" $server | nindent 6 }}
      {{- if not .Values.server.affinity }}
      affinity:
        podAntiAffinity:
          {{- $labels := include "runi.selector" $server | fromYaml }}
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $labels) }}
          {{- if eq .Values.server.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            {{- toYaml (list $term) | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- toYaml (list (dict "weight" 100 "podAffinityTerm" $term)) | nindent 12 }}
          {{- end }}
      {{- end }}
      containers:
        - name: runi
          {{- include "runi.container" $server | nindent 10 }}
          args:
            - {{ printf "--listen=%s:7411" .Values.listenAddress | quote }}
            - --address=$(POD_NAME).{{ include "runi.domain" $server }}
            {{- with include "runi.publicUrl" . }}
            - {{ printf "--public-url=%s" . | quote }}
            {{- end }}
            {{- with .Values.issuer }}
            - {{ printf "--issuer=%s" . | quote }}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - --tls-cert=/etc/runi/tls/tls.crt
            - --tls-key=/etc/runi/tls/tls.key
            {{- end }}
            {{- if .Values.backups.enabled }}
            - --backup-dir=/var/backups/runi
            - --backup-every={{ .Values.backups.every }}
            - --backup-keep={{ .Values.backups.keep | int }}
            {{- range .Values.backups.recipients }}
            - --backup-recipient={{ . }}
            {{- end }}
            {{- end }}
            {{- if .Values.server.runScenarios }}
            - --data-root=/srv/runi
            {{- else }}
            - --taint=server
            {{- end }}
            {{- if $hasExecutors }}
            {{- include "runi.executorArgs" $server | nindent 12 }}
            {{- end }}
            {{- range .Values.server.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: https, containerPort: 7411 }
            {{- if $hasExecutors }}
            - { name: executors, containerPort: 7412 }
            {{- end }}
          # A new server waits for an operator. After an hour, it restarts and waits again.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: /health }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          # Succeeds without a quorum, which a restart would not bring back.
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /health }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Needs a leader. The kubelet's gRPC probe cannot check this, because it has no TLS.
          readinessProbe:
            exec: { command: [runi-node, ready] }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          volumeMounts:
            {{- include "runi.volumeMounts" $server | nindent 12 }}
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /etc/runi/tls, readOnly: true }
            {{- end }}
            {{- if .Values.backups.enabled }}
            - { name: backups, mountPath: /var/backups/runi }
            {{- end }}
      volumes:
        {{- include "runi.volumes" $server | nindent 8 }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: { secretName: {{ quote . }} }
        {{- end }}
        {{- if .Values.backups.enabled }}
        - name: backups
          persistentVolumeClaim: { claimName: {{ quote .Values.backups.existingClaim }} }
        {{- end }}
  volumeClaimTemplates:
    {{- include "runi.stateClaim" $server | nindent 4 }}
{{- if gt (int .Values.server.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "runi.metadata" $server | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "runi.selector" $server | nindent 6 }}
{{- end }}
