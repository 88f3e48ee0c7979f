"""The copy of a replica that moves keeps to its bound."""

import os
import time

from nodes import PatientConnection
from wire import Status

MIB = 1 << 20
DATA_MIB = 8


def test_a_move_takes_at_least_the_time_that_its_bound_demands(cluster):
    first, *_ = cluster.start(2)
    cluster.until("there is one replica", lambda: first.command("shards", "placement", "--replicas", "1") is not None)
    cluster.until("the cluster has settled", lambda: first.command("shards", "wait", "--within", "10s") is not None)
    values = {f"key:{number}": os.urandom(MIB // 8) for number in range(8 * DATA_MIB)}
    client = PatientConnection(first.redis_port)
    assert all(client.ask("SET", key, value) == Status("OK") for key, value in values.items())
    words = "shards", "placement", "--move-mib-per-second", "1"
    cluster.until("the bound is set", lambda: "moves     at most 1.0 MiB a second each\n" in (first.command(*words) or ""))

    (shard,) = first.shards()
    source, target = sorted(cluster.nodes, key=lambda node: node.member_id() not in shard["members"])
    sent, began = source.metric("quorate_repair_bytes_total"), time.monotonic()
    words = "shards", "move", str(shard["id"]), "--from", source.name, "--to", target.name
    cluster.until("the move has begun", lambda: first.command(*words) is not None or first.shards()[0]["is_pinned"])
    cluster.until("it is complete", lambda: [(it["members"], it["is_moving"]) for it in first.shards()] == [([target.member_id()], False)])
    # A slow host only makes the move take longer.
    assert time.monotonic() - began > DATA_MIB - 1
    assert source.metric("quorate_repair_bytes_total") - sent >= DATA_MIB * MIB
    assert all(client.ask("GET", key) == value for key, value in values.items())
