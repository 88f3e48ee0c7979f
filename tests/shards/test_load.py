"""Shards follow the load."""

import json
import time

import pytest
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
        took_s = time.monotonic() - began
        print(f"{count} nodes: the busiest has {before:.2f} times the mean, and {load.peak():.2f} after {took_s:.0f} s")
        assert before > PEAK_MAX and took_s < 120
        await_rest(cluster)
        placed, until = placement(first), time.monotonic() + 35
        while time.monotonic() < until:
            load.await_rounds(5)
            assert placement(first) == placed
        assert load.peak() <= PEAK_MAX and not load.errors
