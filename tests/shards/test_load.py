"""Shards follow the load."""

import json
import subprocess
import time

import pytest
from clusters import http
from restoring import at, run
from skewed_load import SkewedLoad, first_slots

PEAK_MAX = 1.3


def placement(node):
    return [(it["id"], it["preferred_leader"], it["members"]) for it in node.shards()]


def await_rest(cluster):
    cluster.until("the cluster has settled", lambda: cluster.nodes[0].command("shards", "wait", "--within", "10s") is not None)


def await_spread(cluster, load):
    """Waits until the balancer knows the load of each visited slot, and the nodes share the commands."""

    def is_spread():
        shards = cluster.nodes[0].shards()
        is_known = all(any(it["load"] and it["first_slot"] <= slot <= it["last_slot"] for it in shards) for slot in load.slots)
        load.await_rounds(2)
        return is_known and load.peak() <= PEAK_MAX

    cluster.until("the load is spread", is_spread)


@pytest.mark.full
def test_the_busy_shards_of_one_leader_get_a_leader_each(cluster):
    first, *_ = cluster.start(3, ("--redis", "--redis-shards", "9"))
    await_rest(cluster)
    shards = first.shards()
    crowded = [it for it in shards if it["preferred_leader"] == shards[0]["preferred_leader"]]
    assert len(crowded) == 3
    load = SkewedLoad(cluster, first_slots(crowded))
    await_spread(cluster, load)
    assert all(node["load"] > 0 for node in json.loads(first.command("shards", "topology", "--json"))["nodes"])
    assert first.command("shards", "topology").splitlines()[0].split()[-1] == "load"


def set_split_load(cluster, load):
    words = "shards", "placement", "--split-load", str(load)
    cluster.until("the load for splits is set", lambda: f"or from a load of {load}\n" in (cluster.nodes[0].command(*words) or ""))


@pytest.mark.full
def test_a_busy_shard_splits_where_its_load_divides_and_a_hot_key_is_named(cluster):
    first, *_ = cluster.start(3)
    set_split_load(cluster, 100)
    load = SkewedLoad(cluster, [100, 200])
    cluster.until("the shard has split", lambda: len(first.shards()) == 2)
    await_rest(cluster)
    lower, upper = first.shards()
    assert 100 < upper["first_slot"] <= 200 and lower["leader"] != upper["leader"]
    assert upper["is_split_off_automatically"] and not lower["is_split_off_automatically"]

    named = f'slot 100 has most of the load of shard {lower["id"]}'
    cluster.until("the console names the slot", lambda: any(named in http(node, "/console/api/report", b"{}")[1] for node in cluster.nodes))

    def is_named():
        told = subprocess.run([cluster.binary, "doctor", "--json", *at(first)], capture_output=True, text=True, check=False)
        findings = json.loads(told.stdout or "[]")
        return any(it["kind"] == "hot-key" and named in str(it["details"]) for it in findings)

    cluster.until("doctor names the slot", is_named)
    load.await_rounds(1)
    assert len(first.shards()) == 2


@pytest.mark.full
def test_an_upgraded_cluster_ignores_the_load_until_its_operator_adopts_the_rules(cluster, last_release):
    newer, cluster.binary = cluster.binary, last_release
    first, *_ = cluster.start(3, ("--redis", "--redis-shards", "9"))
    cluster.binary = newer
    for node in cluster.nodes:
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.await_ready(node)
    cluster.await_level()
    await_rest(cluster)
    assert "quorate upgrade status" in run(cluster, "shards", "placement", "--split-load", "1", *at(first), code=1).stderr
    shards, placed, until = first.shards(), placement(first), time.monotonic() + 35
    load = SkewedLoad(cluster, first_slots(it for it in shards if it["leader"] == shards[0]["leader"]))
    while time.monotonic() < until:
        load.await_rounds(5)
    assert placement(first) == placed and not any(it["load"] for it in first.shards())
    assert "No restart is needed" in run(cluster, "upgrade", "adopt", "balance-by-load", *at(first)).stdout
    await_spread(cluster, load)


@pytest.mark.full
@pytest.mark.parametrize("count", [3, 6, 9])
def test_a_skewed_load_that_moves_is_spread_in_two_minutes_and_then_nothing_moves(cluster, count):
    first, *_ = cluster.start(count, ("--redis", "--redis-shards", str(4 * count)))
    cluster.until("shards have three replicas", lambda: first.command("shards", "placement", "--replicas", "3") is not None)
    await_rest(cluster)
    load = SkewedLoad(cluster, [])
    for target in cluster.nodes[1:3]:
        member = target.member_id()
        # The shards of one leader come first, and then those with a replica there.
        shards = sorted(first.shards(), key=lambda it: (it["preferred_leader"] != member, member not in it["members"]))
        load.slots, began = first_slots(shards[:count]) * 2, time.monotonic()
        load.await_rounds(2)
        before = load.peak()
        await_spread(cluster, load)
        # The load may look even for a moment between two moves.
        await_rest(cluster)
        took_s = time.monotonic() - began
        print(f"{count} nodes: the busiest has {before:.2f} times the mean, and {load.peak():.2f} after {took_s:.0f} s")
        assert before > PEAK_MAX and took_s < 120
        placed, until = placement(first), time.monotonic() + 35
        while time.monotonic() < until:
            load.await_rounds(5)
            assert placement(first) == placed
        assert load.peak() <= PEAK_MAX and not load.errors
