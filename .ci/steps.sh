# How .ci/run runs its steps: each with a log of its own, in lanes that run side by side. The first failure stops all lanes.

logs=$target/ci
mkdir -p "$logs"
# The process group of each lane that has begun and is not finished, by its name.
declare -A lanes=()

stop_lanes() {
  local lane
  for lane in "${lanes[@]}"; do kill -- "-$lane" 2>/dev/null || true; done
}
trap stop_lanes EXIT
trap 'exit 1' INT TERM HUP

# run HEADING COMMAND...: a step. What it prints goes to a file; shown are the last lines, many when it failed. They are shown in
# one piece when the step ends, so that those of two lanes do not mix.
run() {
  local heading=$1 log TIMEFORMAT='%0R %0U %0S' wall user system shown
  shift
  log=$logs/${heading//[^a-zA-Z0-9]/-}.log
  if ! { time "$@" >"$log" 2>&1; } 2>"$log.time"; then
    shown=$(
      grep -n -A 2 -E '^(error|FAILED|FAIL)|panicked at|\.\.\. FAILED' "$log" | head -n 40 || true
      printf '... the end of %s:\n' "$log"
      tail -n 60 "$log"
    )
    show "=== $heading" "$shown" "" "FAILED in $heading after $SECONDS s"
    kill $$
    exit 1
  fi
  read -r wall user system < <(tail -n 1 "$log.time")
  show "=== $heading" "$(tail -n 4 "$log")" "--- $heading: $wall s, $((user + system)) CPU s, done at $SECONDS s"
}

# show LINE...: prints a paragraph. Bash would write each line by itself.
show() {
  cat <<<"$(printf '%s\n' "" "$@")"
}

# begin FUNCTION...: runs the steps of each function in a lane, which is a process group of its own.
begin() {
  local name
  for name in "$@"; do
    set -m
    "$name" &
    set +m
    lanes[$name]=$!
  done
}

# finish FUNCTION...: waits for the end of these lanes.
finish() {
  local name
  for name in "$@"; do
    wait "${lanes[$name]}" || { show "FAILED in the lane $name after $SECONDS s" && exit 1; }
    unset "lanes[$name]"
  done
}

# From here on, this lane gets the processor time that the others leave.
take_what_is_left() {
  renice -n 19 -p "$BASHPID" >/dev/null
}
