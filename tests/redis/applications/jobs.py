"""The Python side of the protocol between an application and `running_applications.py`, which describes it."""

import json
import os
import subprocess
import sys
import time
import traceback
from pathlib import Path

import redis

HOST, PORT = "127.0.0.1", int(os.environ["REDIS_PORT"])
BODY = Path(os.environ["BODY"]).read_text() if "BODY" in os.environ else ""
DELAY_S = int(os.environ.get("DELAY_S", "0"))


def double(number):
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{number}\n")
    return 2 * number


def attempt(body, number):
    subprocess.run(["./attempt.sh", str(number)], input=body, text=True, check=True)


def batches():
    for line in sys.stdin:
        yield json.loads(line)
        print("done", flush=True)


def until(condition):
    while not condition():
        time.sleep(0.05)


def note_timeout(error, *arguments, create=redis.TimeoutError.__init__, **options):
    """Counts a timeout, also one after which redis-py silently sends the command again."""
    callers = {frame.name for frame in traceback.extract_stack()}
    # Dramatiq polls all the time, and only the repetition of its `enqueue` can double a job.
    if "do_dispatch" not in callers or "enqueue" in callers:
        with open(Path(os.environ["MARKS"], "timeouts"), "a") as timeouts:
            timeouts.write(f"{time.time()}\n")
    create(error, *arguments, **options)


if "MARKS" in os.environ:
    redis.TimeoutError.__init__ = note_timeout
