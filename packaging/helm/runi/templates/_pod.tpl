{{/* What the pods of servers and agents share. Each takes the root context, and "server" or "agent". */}}

{{- define "runi.podMetadata" -}}
{{- $root := first . -}}
{{- $role := get $root.Values (last .) -}}
labels:
  {{- include "runi.selector" . | nindent 2 }}
  {{- with $role.podLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
annotations:
  checksum/runi-node: {{ $root.Files.Get "files/runi-node" | sha256sum | quote }}
  {{- with $role.podAnnotations }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "runi.podSettings" -}}
{{- $root := first . -}}
{{- $role := get $root.Values (last .) -}}
serviceAccountName: {{ include "runi.serviceAccount" $root }}
automountServiceAccountToken: false
enableServiceLinks: false
# The pause container then reaps the orphans of killed slices and of git.
shareProcessNamespace: true
terminationGracePeriodSeconds: 60
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- $optional := pick $role "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" }}
{{- $_ := set $optional "imagePullSecrets" $root.Values.image.pullSecrets }}
{{- $_ := set $optional "runtimeClassName" $root.Values.runtimeClassName }}
{{- range $name, $value := $optional }}
{{- if $value }}
{{ toYaml (dict $name $value) }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "runi.container" -}}
{{- $root := first . -}}
{{- $role := get $root.Values (last .) -}}
image: {{ include "runi.image" $root | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
command: [runi-node, {{ last . }}]
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  {{- toYaml $root.Values.securityContext | nindent 2 }}
resources:
  {{- toYaml $role.resources | nindent 2 }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  - { name: HOME, value: /home/nonroot }
  {{- if eq (last .) "server" }}
  # The account of the bootstrap node.
  - { name: USER, value: bootstrap }
  - { name: SERVERS_HOST, value: {{ include "runi.domain" . }} }
  {{- end }}
  {{- with $root.Values.keyProtection }}
  {{- if .passphraseSecret }}
  - { name: KEY_PASSPHRASE_FILE, value: /etc/runi/key/passphrase }
  {{- else if .wrapCommand }}
  {{- /* Kubernetes would expand `$(NAME)` and `$$`. */}}
  - { name: KEY_WRAP_COMMAND, value: {{ .wrapCommand | replace "$" "$$" | quote }} }
  - { name: KEY_UNWRAP_COMMAND, value: {{ .unwrapCommand | replace "$" "$$" | quote }} }
  {{- end }}
  {{- end }}
  {{- with $role.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "runi.volumeMounts" -}}
{{- $root := first . -}}
- { name: state, mountPath: /var/lib/runi }
- { name: home, mountPath: /home/nonroot }
- { name: tmp, mountPath: /tmp }
- { name: scripts, mountPath: /usr/local/bin/runi-node, subPath: runi-node, readOnly: true }
{{- if or (eq (last .) "agent") $root.Values.server.runScenarios }}
- { name: data, mountPath: /srv/runi }
{{- end }}
{{- if $root.Values.keyProtection.passphraseSecret }}
- { name: key, mountPath: /etc/runi/key, readOnly: true }
{{- end }}
{{- with (get $root.Values (last .)).extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "runi.volumes" -}}
{{- $root := first . -}}
# In memory, because the bootstrap node writes administrator credentials there.
- name: home
  emptyDir: { medium: Memory, sizeLimit: 16Mi }
- name: tmp
  emptyDir: {}
- name: scripts
  configMap: { name: {{ include "runi.fullname" $root }}-scripts, defaultMode: 365 } # 0555
{{- if or (eq (last .) "agent") $root.Values.server.runScenarios }}
- name: data
  persistentVolumeClaim: { claimName: {{ include "runi.dataClaim" $root | quote }} }
{{- end }}
{{- with $root.Values.keyProtection.passphraseSecret }}
- name: key
  secret: { secretName: {{ quote . }} }
{{- end }}
{{- with (get $root.Values (last .)).extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "runi.stateClaim" -}}
{{- $storage := (get (first .).Values (last .)).storage -}}
- metadata:
    name: state
  spec:
    accessModes: [ReadWriteOnce]
    {{- with $storage.storageClassName }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: { storage: {{ quote $storage.size }} }
{{- end -}}

{{- define "runi.executorArgs" -}}
- {{ printf "--executor-listen=%s:7412" (first .).Values.listenAddress | quote }}
- --executor-address=$(POD_NAME).{{ include "runi.domain" . }}:7412
{{- end -}}
