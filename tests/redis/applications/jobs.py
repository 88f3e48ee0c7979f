"""The Python side of the protocol between an application and `test_applications.py`, which describes it."""

import json
import os
import sys
import time

HOST, PORT = "127.0.0.1", int(os.environ["REDIS_PORT"])


def double(number):
    with open(os.environ["LEDGER"], "a") as ledger:
        ledger.write(f"{number}\n")
    return 2 * number


def batches():
    for line in sys.stdin:
        yield json.loads(line)
        print("done", flush=True)


def until(condition):
    while not condition():
        time.sleep(0.05)
