{{- /* Refuses the values that would give no cluster, or break a running one. */}}
{{- $name := include "quorate.name" . }}
{{- $replicas := int .Values.replicas }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
{{- fail (print $name " cannot name pods and Services; choose a shorter release name that begins with a letter and has no dot") }}
{{- end }}
{{- if lt $replicas (int .Values.initialMembers) }}
{{- fail "replicas is below initialMembers; for a new cluster, lower initialMembers too" }}
{{- end }}
{{- if and (gt $replicas (int .Values.voters)) (not (or .Values.redis .Values.kafka .Values.settings.shards)) }}
{{- fail "pods beyond voters are data nodes, which need shards; set redis, kafka or settings.shards, or raise voters" }}
{{- end }}
{{- /* `helm template` takes each rendering for an installation, and its users set generateSecrets=false. */}}
{{- if and .Release.IsInstall .Values.generateSecrets (ge (min $replicas .Values.voters) (mul 2 .Values.initialMembers)) }}
{{- fail "the initial members of a new cluster must be a majority of its voters; raise initialMembers" }}
{{- end }}
{{- if and .Values.shrinkTo (ne $replicas (int .Values.shrinkTo)) }}
{{- fail "shrinkTo differs from replicas; to grow again, set shrinkTo=0" }}
{{- end }}
{{- if and .Values.dns (not .Values.consul) }}
{{- fail "dns needs consul=true" }}
{{- end }}
{{- if and .Values.shortNames .Values.secure }}
{{- fail "shortNames needs secure=false, because the certificates have the pods' full names" }}
{{- end }}
{{- if and .Values.chownVolumes (not (and .Values.podSecurityContext.runAsUser .Values.podSecurityContext.runAsGroup)) }}
{{- fail "chownVolumes needs podSecurityContext.runAsUser and runAsGroup" }}
{{- end }}
{{- with .Values.archive }}
{{- if and .url (not (hasPrefix "s3://" .url)) (not (and .claim (hasPrefix "/archive/" .url))) }}
{{- fail "archive.url must be s3://BUCKET/PREFIX, or /archive/FOLDER together with archive.claim" }}
{{- end }}
{{- end }}
{{- with (.Values.standby).of }}
{{- if and (not (hasPrefix "s3://" .)) (not (and $.Values.archive.claim (hasPrefix "/archive/" .))) }}
{{- fail "standby.of must be s3://BUCKET/PREFIX, or /archive/FOLDER together with archive.claim" }}
{{- end }}
{{- if not $.Values.standby.name }}
{{- fail "standby.of needs standby.name, such as the name of the region" }}
{{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if not (hasKey .spec.selector.matchLabels "app.kubernetes.io/instance") }}
{{- fail (print "the StatefulSet is from an earlier manifest; first run deploy/kubernetes/adopt.sh " $.Release.Namespace) }}
{{- end }}
{{- if and (lt $replicas (int .spec.replicas)) (ne $replicas (int $.Values.shrinkTo)) }}
{{- fail (printf "the cluster has %v pods; drain and remove the last members, and then also set shrinkTo=%d" .spec.replicas $replicas) }}
{{- end }}
{{- $fixed := dict "SCHEME" (ternary "https" "http" $.Values.secure) "INITIAL_MEMBERS" (toString $.Values.initialMembers) }}
{{- range (first .spec.template.spec.containers).env }}
{{- if and (hasKey $fixed .name) (ne .value (get $fixed .name)) }}
{{- fail "secure and initialMembers cannot change after the installation; give their earlier values" }}
{{- end }}
{{- if and (eq .name "PEER_DOMAIN") (eq (contains "." .value) $.Values.shortNames) }}
{{- fail "shortNames cannot change after the installation; give its earlier value" }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The pods of an earlier manifest have no init container. */}}
{{- range until $replicas }}
{{- with lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) }}
{{- if not (or .spec.initContainers $.Values.shortNames) }}
{{- fail "the pods are from an earlier manifest; install with --values quorate-values.yaml, which adopt.sh has written" }}
{{- end }}
{{- end }}
{{- end }}
