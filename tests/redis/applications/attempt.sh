#!/bin/sh
# One run of a job: attempt.sh NUMBER, with the job's body as input. The job's first run that reaches its end fails.
#
# In the folder $MARKS, NUMBER.held keeps the job running. The job leaves NUMBER.failed, and later NUMBER.done.

echo "$1" >>"$LEDGER"
cmp -s - "$BODY" || { echo "job $1 is damaged" >&2 && exit 2; }
while [ -e "$MARKS/$1.held" ]; do sleep 0.1; done
if mkdir "$MARKS/$1.failed" 2>/dev/null; then exit 1; fi
touch "$MARKS/$1.done"
