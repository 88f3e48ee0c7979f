"""Pipelines of plain commands take a short path. They must be answered, ordered and counted as on the general one."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from test_across_shards import start
from test_long_scripts import attempts
from wire import Status

# Of four shards, each of these tags is in another.
TAGS = "abcd"


def figures(client):
    """The counters of `INFO` that do not depend on time."""
    lines = b"".join(client.ask("INFO", it) for it in ("commandstats", "stats", "errorstats")).decode().split()
    wanted = ("cmdstat_get", "cmdstat_set", "cmdstat_incr", "cmdstat_decr", "keyspace_hits", "keyspace_misses", "errorstat")
    return [[it for it in line.split(",") if "usec" not in it] for line in lines if line.startswith(wanted)]


def draw_pipeline(draw):
    forms = [
        [("GET",)],
        [("SET", "1"), ("set", "word"), ("SET", "2", "NX"), ("SETNX", "3"), ("SETEX", "1000", "4")],
        [("GET",), ("SET", "5"), ("INCR",), ("decrby", "2")],
        [("SET", "6"), ("SET", "7", "GET"), ("SET", "8", "EX", "0"), ("INCRBY", "x")],
    ]
    commands = draw.choices(draw.choice(forms), k=draw.choice([1, 2, 5, 16, 300]))
    return [(name, f"{{{draw.choice(TAGS)}}}{draw.randrange(5)}", *rest) for name, *rest in commands]


@pytest.mark.parametrize("shards", [1, 4])
def test_runs_are_answered_and_counted_as_other_requests_are(cluster, shards):
    start(cluster, shards)
    client, draw = cluster.connect(), random.Random(shards)
    pipelines = [draw_pipeline(draw) for _ in range(60)]
    outcomes = []
    # A client that must not touch keys has no runs.
    for database, no_touch in (1, "on"), (0, "off"), (2, "off"):
        client.pipeline([("SELECT", database), ("CLIENT", "NO-TOUCH", no_touch), ("CONFIG", "RESETSTAT")])
        outcomes.append(([client.pipeline(it) for it in pipelines], figures(client)))
    assert outcomes[1] == outcomes[0] == outcomes[2]


def test_readers_see_pipelines_across_shards_in_order_and_they_need_no_transaction(cluster):
    start(cluster, 4)
    keys = [f"{{{tag}}}{place}" for place, tag in enumerate("adcbbadc")]
    client, is_over = cluster.connect(), threading.Event()

    def needs_no_transaction():
        before = attempts(client)
        assert client.pipeline([("SET", key, 0) for key in keys]) == [Status("OK")] * len(keys)
        assert client.pipeline([("GET", key) for key in keys]) == [b"0"] * len(keys)
        return attempts(client) == before

    def read(reader):
        while not is_over.is_set():
            found = [int(it) for it in reader.pipeline([("GET", key) for key in reversed(keys)])]
            assert found == sorted(found)

    cluster.until("pipelines across shards need no transaction", needs_no_transaction)
    with ThreadPoolExecutor() as pool:
        readers = [pool.submit(read, cluster.connect()) for _ in range(2)]
        try:
            for number in range(1, 200):
                assert client.pipeline([("SET", key, number) for key in keys]) == [Status("OK")] * len(keys)
                # A transaction's locks end some series early.
                assert number % 10 or client.ask("MGET", *keys) == [b"%d" % number] * len(keys)
        finally:
            is_over.set()
    for reader in readers:
        reader.result()
