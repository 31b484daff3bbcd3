apiVersion: v1
kind: Service
metadata:
  name: {{ include "runi.fullname" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "runi.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "runi.selector" (list . "server") | nindent 4 }}
  ports:
    - { name: https, appProtocol: https, port: {{ .Values.service.port }}, targetPort: https }
