"""Clients that check every reply, while a test stops or kills other nodes."""

import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from clusters import http
from tracked_orders import DONE, LOG, QUEUE, fields

# One in each shard of `clusters.FOUR_SHARDS`.
TAGS = "abcd"


@contextmanager
def load(cluster, steps):
    """Repeats each step with the numbers from 1, in a thread of its own. Yields a function that waits for progress of all."""
    is_over, done = threading.Event(), [0] * len(steps)

    def repeat(place):
        for number in itertools.takewhile(lambda _: not is_over.wait(0.002), itertools.count(1)):
            steps[place](number)
            done[place] = number

    def await_progress():
        wanted = [count + 10 for count in done]
        cluster.until("clients go on", lambda: all(runs[i].done() or done[i] >= wanted[i] for i in range(len(steps))))

    with ThreadPoolExecutor(len(steps)) as pool:
        runs = [pool.submit(repeat, place) for place in range(len(steps))]
        try:
            yield await_progress
        finally:
            is_over.set()
        for run in runs:
            run.result()


def redis_client(connection, tag):
    def step(number):
        assert connection.ask("INCR", f"{{{tag}}}count") == number
        assert connection.ask("LPUSH", tag, number) == 1
        assert connection.ask("BRPOP", tag, 0) == [tag.encode(), b"%d" % number]

    return step


def eventual_client(connection):
    def step(number):
        assert connection.ask("INCR", "cart:count") == number
        assert connection.ask("SADD", f"cart:{number}", "v") == 1
        assert connection.ask("DEL", f"cart:{number}") == 1

    return step


def task_client(connection):
    def step(number):
        assert connection.ask("EVENT.APPEND", LOG, "steps", number - 1, number, "step", "")[0] == number
        assert connection.ask("TASK.ADD", QUEUE, number, "") == 1
        claim = fields(connection.ask("TASK.CLAIM", QUEUE, 10**6, "BLOCK", 0))
        assert (claim["id"], claim["try"]) == (b"%d" % number, 1)
        assert connection.ask("TASK.DONE", QUEUE, number, claim["token"]) == DONE

    return step


def etcd_client(node):
    def step(number):
        for path in ("put", "range"):
            status, body = http(node, f"/v3/kv/{path}", b'{"key": "a2V5"}')
            assert status == 200, body
        assert json.loads(body)["kvs"][0]["version"] == str(number)

    return step
