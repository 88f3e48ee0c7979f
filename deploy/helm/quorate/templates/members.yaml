{{- $name := include "quorate.name" . }}
{{- $labels := include "quorate.labels" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
data:
  replicas: {{ quote .Values.replicas }}
  prepare.sh: {{ .Files.Get "files/prepare.sh" | toYaml | replace "\n  " "\n    " }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # A new cluster starts only when all initial members run. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ merge (dict) .Values.podAnnotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381") | toJson }}
    spec:
      serviceAccountName: {{ $name }}
      # Otherwise Kubernetes sets variables for each Service, and those of this one may begin with QUORATE_, as settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $field, $value := set (pick .Values "nodeSelector" "tolerations" "priorityClassName") "imagePullSecrets" .Values.image.pullSecrets }}
      {{- with $value }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "topology.kubernetes.io/zone" .Values.spread.zones "kubernetes.io/hostname" .Values.spread.hosts }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{ $labels }}
        {{- end }}
      # The scheduler ignores both constraints on nodes without a zone. This rule keeps the pods apart there.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ $labels }}
      initContainers:
        {{- if .Values.chownVolumes }}
        - name: chown
          command: [chown, -R, "{{ int .Values.podSecurityContext.runAsUser }}:{{ int .Values.podSecurityContext.runAsGroup }}", /var/lib/quorate]
          {{- include "quorate.image" . | nindent 10 }}
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE]}
          resources:
            requests: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
            limits: {memory: {{ .Values.memory }}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
        {{- end }}
        - name: prepare
          command: [sh, /etc/quorate/chart/prepare.sh]
          {{- include "quorate.container" . | nindent 10 }}
            - {name: chart, mountPath: /etc/quorate/chart, readOnly: true}
            {{- if .Values.secure }}
            - {name: password, mountPath: /etc/quorate/password, readOnly: true}
            {{- end }}
      containers:
        - name: quorate
          command: [quorate, serve]
          {{- include "quorate.container" . | nindent 10 }}
          ports:
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            {{- range $port, $_ := include "quorate.ports" . | fromYaml }}
            - {name: {{ $port }}, containerPort: {{ .port }}, protocol: {{ .protocol }}}
            {{- end }}
          # A node answers no probe while it recovers its data.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: chart, configMap: {name: {{ $name }}}}
        {{- with (.Values.standby).identitySecret }}
        - {name: identity, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.archive.claim }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- if .Values.secure }}
        {{- range list "server" "peer" "root" "password" }}
        - {name: {{ . }}, secret: {secretName: {{ $name }}-{{ . }}, defaultMode: 0440}}
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
