"""`quorate shards wait` returns once new members have their shards, and says what it is waiting for."""

import json
import subprocess
from collections import Counter

import pytest
from clusters import FOUR_SHARDS
from nodes import WITHIN_S, PatientConnection
from wire import Status


def wait(node, within):
    words = node.program, "shards", "wait", "--within", within, "--endpoints", f"127.0.0.1:{node.port}"
    return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def settle(cluster, node):
    """A first request that fails ends the command, as one may on a busy host."""
    cluster.until("the cluster has settled", lambda: wait(node, f"{WITHIN_S}s").stdout == "The cluster has settled.\n")


def in_zone(index):
    return {"QUORATE_ZONE": "abc"[index % 3]}


@pytest.mark.full
def test_shards_in_three_zones_grow_and_shrink_without_depending_on_one_and_the_wait_ends_with_that(cluster):
    first, *_ = cluster.start(3, FOUR_SHARDS, in_zone)
    keys = [f"key:{number}" for number in range(64)]
    assert PatientConnection(first.redis_port).ask_all([("SET", key, key) for key in keys]) == [Status("OK")] * len(keys)
    settle(cluster, first)
    cluster.set_balancer("off")
    *_, last = [cluster.add_data_node(in_zone(index)) for index in (3, 4)]
    cluster.await_introductions()
    cluster.set_balancer("on")
    for count in 5, 3:
        cluster.until("the count is set", lambda count=count: first.command("shards", "placement", "--replicas", str(count)) is not None)

        def has_count(count=count):
            assert not json.loads(first.command("shards", "topology", "--json") or "{}").get("risks")
            return {len(shard["members"]) for shard in first.shards()} == {count}

        cluster.until(f"all shards are to have {count} replicas", has_count)
        settle(cluster, last)
        shards = last.shards()
        assert not any(it["is_moving"] or it["is_catching_up"] or it["leader"] != it["preferred_leader"] for it in shards)
        assert max(Counter(it["leader"] for it in shards).values()) <= 2
    assert PatientConnection(last.redis_port).ask_all([("GET", key) for key in keys]) == [key.encode() for key in keys]


def test_the_wait_names_a_member_that_is_down(cluster):
    first, _, third = cluster.start(3, FOUR_SHARDS)
    settle(cluster, first)
    third.kill()
    cluster.until("the wait fails", lambda: "the cluster has not settled: n3 is down" in wait(first, "1s").stderr)
    assert wait(first, "1s").returncode == 1
    assert wait(first, "0s").returncode == 2
    third.start()
    settle(cluster, first)


def test_a_cluster_without_shards_has_not_settled_while_a_member_is_down(cluster):
    first, _, last = cluster.start(3, ())
    settle(cluster, first)
    last.kill()
    cluster.until("the wait names the member", lambda: f"{last.name} is down" in wait(first, "1s").stderr)
