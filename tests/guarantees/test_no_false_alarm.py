"""A healthy cluster on an overloaded host blames no member. `FULL_LOAD_SECONDS` shortens the test."""

import os
import subprocess
import sys
import time
from functools import partial

import pytest
from clusters import http
from guarantee_floods import FLOODS, prepare
from guarantee_table import Table
from half_broken import impaired
from steady_load import load
from tracked_topic import Topic

SECONDS = float(os.environ.get("FULL_LOAD_SECONDS", "600"))
BUSY_LOOPS = 4
# These keep the floods from filling the host's disk. A flood writes the same keys again after `KEY_SETS` requests.
KEY_SETS = 20
SMALL_TOPIC = {"retention.bytes": str(32 << 20), "segment.bytes": str(8 << 20)}
GROWING_KEYS = ["flood", *(f"cart:flood:{number}:{it}" for number in range(KEY_SETS) for it in range(100))]


@pytest.mark.full
def test_ten_minutes_of_full_load_beside_busy_loops_end_no_node_and_blame_no_member(cluster):
    table = Table(cluster, "shards")
    nodes = table.start(3, ("--auto-compaction-mode", "periodic", "--auto-compaction-retention", "30s"))
    for name in ("flood", "flood-changes"):
        Topic(cluster, name, 3, 3, SMALL_TOPIC)
    prepare(table, nodes[0])

    def flood(kind, client, number):
        client.patiently(f"the flood of {kind.__name__} goes on", lambda it: FLOODS[kind](it, number % KEY_SETS))

    def delete_growing_keys(client, _):
        client.patiently("the growing keys are deleted", lambda it: it.redis(*(("DEL", key) for key in GROWING_KEYS)))
        time.sleep(1)

    def check():
        for node in nodes:
            assert node.process.poll() is None, f"{node.name} has ended"
            assert impaired(node) == {}
            assert http(node, "/readyz/progress")[0] == 200

    busy = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(BUSY_LOOPS)]
    for process in busy:
        cluster.cleanup.callback(process.wait)
        cluster.cleanup.callback(process.kill)
    floods = [partial(flood, kind, table.client(nodes[place % 3])) for place, kind in enumerate(table.columns)]
    with load(cluster, [*floods, partial(delete_growing_keys, table.client(nodes[0]))]):
        end = time.monotonic() + SECONDS
        while time.monotonic() < end:
            check()
            time.sleep(1)
    for process in busy:
        process.kill()
    check()
    assert not [node.name for node in nodes if "this member is impaired" in node.log.read_text()]
    table.write(nodes)
    table.check(nodes)
