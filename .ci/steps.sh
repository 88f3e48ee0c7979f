# shellcheck shell=bash
# How .ci/run runs its steps: each with a log of its own, in lanes that run side by side.

logs=${target:?}/ci
rm -rf "$logs/claims"
mkdir -p "$logs/claims"
failures=$logs/failures.txt
: >"$failures"
# The name of each lane that has begun and is not finished, by its process group.
declare -A lanes=()

stop_lanes() {
  local lane
  for lane in "${!lanes[@]}"; do kill -- "-$lane" 2>/dev/null || true; done
}
trap stop_lanes EXIT
trap 'exit 1' INT TERM HUP

# step HEADING COMMAND...: runs a command with its output in a log, and returns whether it passed. The end of the log is shown
# in one piece, so that the lines of two lanes do not mix. `set -e` does not apply within the command: chain its parts with &&.
step() {
  local heading=$1 log TIMEFORMAT='%0R %0U %0S' wall user system shown status=0
  shift
  log=$logs/${heading//[^a-zA-Z0-9]/-}.log
  { time "$@" >"$log" 2>&1; } 2>"$log.time" || status=$?
  if ((status == 0)); then
    shown=$(tail -n "${lines_shown:-4}" "$log")
  else
    shown=$(
      grep -a -n -A 2 -E '^(error|FAIL)|panicked at|\.\.\. FAILED' "$log" | head -n 40 || true
      printf '... the end of %s:\n' "$log"
      tail -n 100 "$log"
    )
    { echo "$heading: see $log" && grep -a -E '^(FAILED|ERROR) tests/|\.\.\. FAILED' "$log"; } >>"$failures" || true
  fi
  read -r wall user system < <(tail -n 1 "$log.time")
  show "=== $heading" "$shown" "--- $heading: $wall s, $((user + system)) CPU s, done at $SECONDS s"
  return "$status"
}

# run HEADING COMMAND...: a step whose failure stops all lanes.
run() {
  step "$@" && return
  show "FAILED in $1 after $SECONDS s"
  kill $$
  exit 1
}

# check HEADING COMMAND...: a step after whose failure the others go on. `conclude` then fails.
check() {
  step "$@" || true
}

# Prints the verdict with the CPU time of all finished lanes, and exits with 1 if a step has failed.
conclude() {
  local cpu
  times >"$logs/times.txt"
  cpu=$(awk -F '[ms]' '{ sum += 60 * ($1 + $3) + $2 + $4 } END { printf "%d", sum }' "$logs/times.txt")
  if [ -s "$failures" ]; then
    show "$(cat "$failures")" "FAILED: $SECONDS s, $cpu CPU s"
    exit 1
  fi
  show "OK: every step passed, $SECONDS s, $cpu CPU s"
}

# show LINE...: prints a paragraph. Bash would write each line by itself.
show() {
  cat <<<"$(printf '%s\n' "" "$@")"
}

# claim NAME: succeeds only for the first caller in a run.
claim() {
  mkdir "$logs/claims/$1" 2>/dev/null
}

# begin FUNCTION: runs the steps of a function in a lane, which is a process group of its own.
begin() {
  set -m
  "$1" &
  set +m
  lanes[$!]=$1
}

# finish FUNCTION...: waits for the lanes of these functions.
finish() {
  local lane
  for lane in "${!lanes[@]}"; do
    [[ " $* " == *" ${lanes[$lane]} "* ]] || continue
    wait "$lane" || { show "FAILED in the lane ${lanes[$lane]} after $SECONDS s" && exit 1; }
    unset "lanes[$lane]"
  done
}

# together FUNCTION...: runs each function in a lane, and waits for all.
together() {
  local name
  for name in "$@"; do begin "$name"; done
  finish "$@"
}
