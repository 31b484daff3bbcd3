apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "runi.metadata" (list . "scripts") | nindent 2 }}
data:
  runi-node: |
    {{- .Files.Get "files/runi-node" | nindent 4 }}
