{{/* The bytes of a size such as 4Gi. */}}
{{- define "quorate.bytes" -}}
{{ mul (regexFind "^[0-9]+" .) (get (dict "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776) (trunc -2 .)) }}
{{- end }}

{{/* The flags of the node. `endpoints`, `cacert`, `cert` and `key` log the commands in the pod in as root. */}}
{{- define "quorate.flags" -}}
config-file: /var/lib/quorate/member.yaml
data-dir: /var/lib/quorate/data
{{- /* `helm upgrade --reuse-values` of an earlier chart has no `standby`. */}}
initial-cluster-token: {{ (.Values.standby).name | default "$(PEER_DOMAIN)" | quote }}
listen-client-urls: $(SCHEME)://0.0.0.0:2379
listen-peer-urls: $(SCHEME)://0.0.0.0:2380
listen-metrics-urls: http://0.0.0.0:2381
advertise-client-urls: $(SCHEME)://$(QUORATE_NAME).$(PEER_DOMAIN):2379
initial-advertise-peer-urls: $(SCHEME)://$(QUORATE_NAME).$(PEER_DOMAIN):2380
endpoints: $(SCHEME)://localhost:2379
memory: {{ div (mul 3 (include "quorate.bytes" .Values.memory)) 4194304 }}MiB
quota-backend-bytes: "{{ include "quorate.bytes" .Values.quotas.etcd }}"
{{- range $api := list "redis" "kafka" }}
{{- if get $.Values $api }}
{{ $api }}: true
{{ $api }}-quota-bytes: "{{ include "quorate.bytes" (get $.Values.quotas $api) }}"
{{- end }}
{{- end }}
{{- if .Values.consul }}
consul: true
{{- end }}
{{- if .Values.dns }}
listen-dns: 0.0.0.0:8600
{{- end }}
{{- if .Values.secure }}
cert-file: /etc/quorate/server/tls.crt
key-file: /etc/quorate/server/tls.key
trusted-ca-file: /etc/quorate/root/ca.crt
client-cert-auth: true
client-cert-optional: {{ not .Values.tls.requireClientCertificates }}
peer-cert-file: /etc/quorate/peer/tls.crt
peer-key-file: /etc/quorate/peer/tls.key
peer-trusted-ca-file: /etc/quorate/peer/ca.crt
cacert: /etc/quorate/server/ca.crt
cert: /etc/quorate/root/tls.crt
key: /etc/quorate/root/tls.key
{{- end }}
{{- if (.Values.standby).of }}
standby-of: {{ quote .Values.standby.of }}
{{- with .Values.standby.delay }}
standby-delay: {{ quote . }}
{{- end }}
{{- if .Values.standby.identitySecret }}
standby-identity: /etc/quorate/identity/key
{{- end }}
{{- end }}
{{- if .Values.archive.url }}
backup-url: {{ quote .Values.archive.url }}
backup-retention: {{ quote .Values.archive.retention }}
{{- with .Values.archive.recipients }}
backup-recipient: {{ join "," . | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quorate.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* The fields that the containers `prepare` and `quorate` share. The last one is the list of mounts. */}}
{{- define "quorate.container" -}}
{{ include "quorate.image" . }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources:
  requests: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
  limits: {memory: {{ .Values.memory }}}
{{- with .Values.archive.credentialsSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
env:
  - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
  - {name: PEER_DOMAIN, value: "{{ include "quorate.name" . }}-peers{{ if not .Values.shortNames }}.$(NAMESPACE).svc.{{ .Values.clusterDomain }}{{ end }}"}
  - {name: SCHEME, value: {{ ternary "https" "http" .Values.secure }}}
  - {name: INITIAL_MEMBERS, value: {{ quote .Values.initialMembers }}}
  - {name: VOTERS, value: {{ quote .Values.voters }}}
  - {name: QUORATE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: QUORATE_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
  {{- range $flag, $value := mergeOverwrite (include "quorate.flags" . | fromYaml) .Values.settings }}
  {{- /* JSON writes a large number without an exponent. */}}
  {{- $text := kindIs "float64" $value | ternary (toJson $value) (join "," $value) }}
  - {name: QUORATE_{{ upper $flag | replace "-" "_" }}, value: {{ quote $text }}}
  {{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/quorate}
  - {name: tmp, mountPath: /tmp}
  {{- if (.Values.standby).identitySecret }}
  - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
  {{- end }}
  {{- if .Values.archive.claim }}
  - {name: archive, mountPath: /archive}
  {{- end }}
  {{- if .Values.secure }}
  {{- range list "server" "peer" "root" }}
  - {name: {{ . }}, mountPath: /etc/quorate/{{ . }}, readOnly: true}
  {{- end }}
  {{- end }}
{{- end }}
