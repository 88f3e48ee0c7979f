#!/bin/sh
# adopt.sh NAMESPACE: prepares a cluster from the manifest of a release before 0.4.0 for the chart. See docs/operate/kubernetes.md.
# It writes quorate-values.yaml and deletes the StatefulSet, but no pod and no volume. After an interruption, run it again.
set -euf
[ $# = 1 ] || { echo "usage: $0 NAMESPACE" >&2 && exit 2; }
namespace=$1 values=quorate-values.yaml
heading="# The values of the cluster in the namespace $namespace, from adopt.sh."
pod=.spec.template.spec
container="$pod.containers[0]"

kube() { kubectl --namespace "$namespace" "$@"; }
field() { kube get statefulset quorate --output "jsonpath=$1"; }
refuse() { echo "$0: $1; nothing was changed" >&2 && exit 1; }

# expect WHAT FOUND WANTED
expect() { [ "$2" = "$3" ] || refuse "the chart cannot keep this StatefulSet's $1: it has '$2', and the earlier manifest had '$3'"; }

# Prints a line of YAML, unless its value is empty: optional KEY JSONPATH
optional() {
  value=$(field "{$2}")
  [ -z "$value" ] || printf '%s: %s\n' "$1" "$value"
}

check_pods() {
  found=$(field "{.spec.selector.matchLabels}")
  [ "$found" = '{"app.kubernetes.io/name":"quorate"}' ] || refuse "the StatefulSet quorate is not from an earlier manifest"
  found=$(field "{.spec.serviceName} {.spec.volumeClaimTemplates[*].metadata.name} {$container.volumeMounts[*].mountPath}")
  expect "Service, claims and mounts" "$found" "quorate-peers data /var/lib/quorate"
  found=$(field "{$pod.initContainers[*].name}{$pod.containers[*].command}{$container.args}{$container.envFrom}{$pod.serviceAccountName}")
  expect "commands, sources of variables and service account" "$found" '["quorate","serve"]'
}

# Sets `apis`, `settings` and `initial` from the container's variables.
read_variables() {
  template='{{range (index .spec.template.spec.containers 0).env}}{{.name}} {{if .valueFrom}}from{{else}}{{printf "%q" (or .value "")}}{{end}}{{"\n"}}{{end}}'
  variables=$(kube get statefulset quorate --output "go-template=$template")
  apis='' settings='' members='' data_dir=''
  while read -r name value; do
    flag=$(echo "${name#QUORATE_}" | tr 'A-Z_' 'a-z-')
    case $name=$value in
    QUORATE_NAME=from | QUORATE_INITIAL_CLUSTER_STATE=*) ;;
    QUORATE_DATA_DIR=*) data_dir=$value ;;
    QUORATE_INITIAL_CLUSTER=*) members=$value ;;
    QUORATE_LISTEN_CLIENT_URLS=*) expect "$name" "$value" '"http://0.0.0.0:2379"' ;;
    QUORATE_LISTEN_PEER_URLS=*) expect "$name" "$value" '"http://0.0.0.0:2380"' ;;
    QUORATE_LISTEN_METRICS_URLS=*) expect "$name" "$value" '"http://0.0.0.0:2381"' ;;
    'QUORATE_LISTEN_DNS="0.0.0.0:8600"') apis="${apis}dns: true$newline" ;;
    QUORATE_REDIS='"true"' | QUORATE_KAFKA='"true"' | QUORATE_CONSUL='"true"') apis="$apis$flag: true$newline" ;;
    QUORATE_REDIS='"false"' | QUORATE_KAFKA='"false"' | QUORATE_CONSUL='"false"') ;;
    QUORATE_REDIS=* | QUORATE_KAFKA=* | QUORATE_CONSUL=*) refuse "set $name to \"true\" or \"false\" first" ;;
    QUORATE_*=\"*) settings="$settings  $flag: $value$newline" ;;
    *) refuse "the chart cannot keep the variable $name; it takes only QUORATE_ variables with a plain value" ;;
    esac
  done <<END
$variables
END
  expect QUORATE_DATA_DIR "$data_dir" '"/var/lib/quorate/data"'
  initial=0 listed=''
  for _ in $(echo "$members" | tr , ' '); do
    listed=${listed:+$listed,}quorate-$initial=http://quorate-$initial.quorate-peers:2380
    initial=$((initial + 1))
  done
  [ "$initial" -gt 0 ] || refuse "the StatefulSet has no QUORATE_INITIAL_CLUSTER"
  expect QUORATE_INITIAL_CLUSTER "$members" "\"$listed\""
  # The chart's defaults would compact the history, and could refuse writes.
  for flag in auto-compaction-retention quota-backend-bytes redis-quota-bytes kafka-quota-bytes; do
    case $settings in *"  $flag: "*) ;; *) settings="$settings  $flag: \"0\"$newline" ;; esac
  done
}

print_values() {
  replicas=$(field '{.spec.replicas}')
  cat <<END
$heading
secure: false
generateSecrets: false
shortNames: true
networkPolicy: {enabled: false}
replicas: $replicas
initialMembers: $((initial < replicas ? initial : replicas))
voters: $((replicas > 5 ? replicas : 5))
END
  optional memory "$container.resources.limits.memory"
  optional cpu "$container.resources.requests.cpu"
  for key in nodeSelector tolerations priorityClassName; do optional $key "$pod.$key"; done
  echo "storage:"
  optional "  size" ".spec.volumeClaimTemplates[0].spec.resources.requests.storage"
  optional "  className" ".spec.volumeClaimTemplates[0].spec.storageClassName"
  echo "image:"
  optional "  pullPolicy" "$container.imagePullPolicy"
  optional "  pullSecrets" "$pod.imagePullSecrets"
  printf '%ssettings:\n%s' "$apis" "$settings"
}

newline='
'
[ ! -e $values ] || [ "$(head -n 1 $values)" = "$heading" ] || refuse "$values exists, and is not about this namespace"
exists=$(kube get statefulset quorate --ignore-not-found --output name)
if [ -n "$exists" ]; then
  check_pods
  read_variables
  print_values >$values.tmp
  mv $values.tmp $values
  kube delete statefulset quorate --cascade=orphan
elif [ ! -e $values ]; then
  refuse "the namespace $namespace has no StatefulSet quorate"
fi
# The chart's Services and StatefulSet select this label. No controller replaces a pod now, so no pod can miss it.
kube label pods --selector 'app.kubernetes.io/name=quorate,!app.kubernetes.io/instance' app.kubernetes.io/instance=quorate
cat <<END
The pods still serve, but none is replaced until you install the chart. Read $values, and then run:
  helm install quorate $(dirname "$0")/../helm/quorate --namespace $namespace --values $values --take-ownership --force-conflicts --set image.repository=IMAGE
END
