# Runs before each start of a pod, and may be interrupted at any step. It gives a pod without data its place in the cluster.
set -eu
trap 'exit 143' TERM
# A file has the count of pods, because a changed variable would restart all of them.
replicas=$(cat /etc/quorate/chart/replicas)
prefix=${QUORATE_NAME%-*} ordinal=${QUORATE_NAME##*-}
secured=/var/lib/quorate/secured

# url ORDINAL PORT
url() { echo "$SCHEME://$prefix-$1.$PEER_DOMAIN:$2"; }

# ordinals FIRST END
ordinals() (
  next=$1
  while [ "$next" -lt "$2" ]; do echo "$next" && next=$((next + 1)); done
)

others=
for other in $(ordinals 0 "$replicas"); do
  [ "$other" = "$ordinal" ] || others=${others:+$others,}$(url "$other" 2379)
done

ask_others() { [ -n "$others" ] && quorate "$@" --endpoints "$others"; }

# write_config STATE MEMBERS
write_config() {
  printf 'initial-cluster-state: %s\ninitial-cluster: "%s"\n' "$1" "$2" >"$QUORATE_CONFIG_FILE"
  sync "$QUORATE_CONFIG_FILE"
}

# Adds this pod to the cluster that has listed $members, unless it is a member that has lost its disk.
join() {
  own=$(url "$ordinal" 2380)
  case $members in
  *" $own,"*) ;;
  *)
    if [ "$ordinal" -ge "$VOTERS" ]; then set -- --data-node; fi
    ask_others member add "$QUORATE_NAME" --peer-urls "$own" "$@" >/dev/null || return 1
    ;;
  esac
  listed=$QUORATE_NAME=$own
  for other in $(ordinals 0 "$replicas"); do
    peer=$(url "$other" 2380)
    case $members in *" $peer,"*) [ "$peer" = "$own" ] || listed=$listed,$prefix-$other=$peer ;; esac
  done
  echo "joining the cluster"
  write_config existing "$listed"
}

# A bootstrap needs all initial members without data, so one lost disk starts no second cluster.
bootstrap() {
  [ "$ordinal" -lt "$INITIAL_MEMBERS" ] || return 1
  # The later pods may have the data and be unreachable, so the empty disks must be a majority of the voters.
  if [ "$replicas" -ge $((2 * INITIAL_MEMBERS)) ] && [ "$VOTERS" -ge $((2 * INITIAL_MEMBERS)) ]; then
    echo "the initial members are no majority of the voters; a new cluster must begin with replicas=$INITIAL_MEMBERS"
    return 1
  fi
  # If a later pod answers, the cluster exists, and only lacks a majority.
  for other in $(ordinals "$INITIAL_MEMBERS" "$replicas"); do
    if quorate endpoint status --endpoints "$(url "$other" 2379)" >/dev/null 2>&1; then return 1; fi
  done
  listed=
  for other in $(ordinals 0 "$INITIAL_MEMBERS"); do listed=${listed:+$listed,}$prefix-$other=$(url "$other" 2380); done
  echo "no cluster answers; starting as an initial member"
  write_config new "$listed"
}

find_place() {
  if members=$(ask_others member list --write-out simple 2>&1); then join; else bootstrap; fi
}

# needs_login quorate|ask_others
needs_login() {
  case $("$1" auth status 2>/dev/null) in *"Status: true"*) ;; *) return 1 ;; esac
}

# Runs the node until authentication is on. Meanwhile its client ports take only connections from this pod.
enable_authentication() {
  quorate serve --listen-client-urls https://127.0.0.1:2379 --client-cert-optional=false &
  node=$!
  until needs_login quorate; do
    sleep 1
    kill -0 "$node"
    quorate health >/dev/null 2>&1 || continue
    # Another pod may have done either step already.
    quorate user add root --interactive=false </etc/quorate/password/password || true
    quorate auth enable || true
  done
  kill "$node"
  wait "$node"
}

# A data directory that this user cannot enter would look empty.
for folder in /var/lib/quorate "$QUORATE_DATA_DIR"; do
  if [ -e "$folder" ] && [ ! -w "$folder" ]; then
    echo "this user may not write to $folder; to give it the volume, run helm upgrade with --reuse-values --set chownVolumes=true," \
      "and then: kubectl delete pod $QUORATE_NAME --namespace $NAMESPACE" >&2
    exit 1
  fi
done
# A member of a standby keeps its first settings, also if the others were promoted and have grown meanwhile.
if [ ! -e "$QUORATE_DATA_DIR/IDENTITY" ] && [ -e "$QUORATE_CONFIG_FILE" ]; then
  if [ -e "$QUORATE_DATA_DIR/standby/record" ] || [ -e "$QUORATE_DATA_DIR/standby/succession" ]; then exit 0; fi
fi
if [ ! -e "$QUORATE_DATA_DIR/IDENTITY" ]; then
  rm -f "$secured"
  until find_place; do
    echo "waiting for the cluster: $members"
    sleep 1
  done
fi
# A restored volume has only the data directory.
[ -e "$QUORATE_CONFIG_FILE" ] || write_config new ""
# A standby gets its users from the archive.
if [ -n "${QUORATE_STANDBY_OF:-}" ] && [ ! -e "$QUORATE_DATA_DIR/IDENTITY" ]; then exit 0; fi
if [ "$SCHEME" = https ] && [ ! -e "$secured" ]; then
  needs_login ask_others || enable_authentication
  touch "$secured"
fi
