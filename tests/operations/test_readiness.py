"""An operator who waits for `/readyz` loses no data."""

import shutil

import pytest
from clusters import http
from eventual_keys import OK, await_replies, declare
from nodes import PatientConnection

KEYS = [f"key{number}" for number in range(64)]
MODES = {
    "etcd": [],
    "etcd-shards": ["--shards", "2"],
    "redis": ["--redis"],
    "event-loops": ["--redis", "--event-loops", "2"],
}


def replace_disk(node):
    node.kill()
    shutil.rmtree(node.flags["--data-dir"])
    node.start()


@pytest.mark.parametrize("arguments", MODES.values(), ids=MODES)
def test_disks_are_replaced_one_by_one(cluster, arguments):
    nodes = cluster.start(3, arguments)
    if "--shards" in arguments:
        cluster.until("the keys are in shards", lambda: nodes[0].metric("quorate_etcd_shards ") > 0)
    cluster.until("a key is written", lambda: nodes[0].command("put", "key", "value"))
    if "--redis" in arguments:
        PatientConnection(nodes[0].redis_port).ask_all([("SET", key, key) for key in KEYS])
    for node in nodes:
        replace_disk(node)
        cluster.await_ready(node)
        assert node.metric("quorate_member_is_counted") == 1
    cluster.until("the key is read", lambda: nodes[0].command("get", "key") == "key\nvalue\n")
    if "--redis" in arguments:
        values = PatientConnection(nodes[0].redis_port).ask_all([("GET", key) for key in KEYS])
        assert values == [key.encode() for key in KEYS]


def test_a_new_disk_has_its_eventual_keys_when_the_node_is_ready(cluster):
    nodes, members = cluster.start(3), range(500)
    declare(cluster, "cart:", 3, 2, 2)
    PatientConnection(nodes[0].redis_port).ask_all([("SADD", f"cart:{key}", *members) for key in KEYS])
    total = len(KEYS) * len(members)
    cluster.until("each node has all", lambda: all(it.metric("quorate_eventual_elements") == total for it in nodes))
    for node in nodes:
        replace_disk(node)
        cluster.await_ready(node)
        assert node.metric("quorate_eventual_elements") == total
    await_replies(cluster, nodes[0], [("SCARD", f"cart:{key}") for key in KEYS], [len(members)] * len(KEYS))


def test_a_dead_member_holds_back_only_a_node_that_has_lost_its_eventual_keys(cluster):
    first, second, *_ = cluster.start(3)
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer=off"))
    cluster.await_ready(dead := cluster.add_data_node())
    dead.kill()
    # The ring cannot settle without all members.
    PatientConnection(first.redis_port).ask("EVENTUAL.DECLARE", "cart:")
    await_replies(cluster, second, [("SET", "cart:1", "v"), ("STRLEN", "cart:1")], [OK, 1])
    second.stop()
    second.start()
    cluster.await_ready(second)

    replace_disk(second)
    cluster.until("it says what it lacks", lambda: "its eventual keys" in http(second, "/readyz")[1])
    dead.start()
    cluster.await_ready(second)


def test_a_dead_shard_holds_back_only_a_starting_node(cluster):
    nodes = cluster.start(5, ["--redis", "--redis-shards", "1"])
    by_id = {node.member_id(): node for node in nodes}
    cluster.until("three replicas are asked for", lambda: nodes[0].command("shards", "placement", "--replicas", "3") is not None)
    cluster.until("three are left", lambda: [(len(it["members"]), it["is_moving"]) for it in nodes[0].shards()] == [(3, False)])
    (shard,) = nodes[0].shards()
    survivor, *others = (by_id[member] for member in shard["members"])
    for node in others:
        node.kill()
    cluster.until("the shard has no leader", lambda: survivor.metric("quorate_shards_leaderless") == 1)
    cluster.await_ready(survivor)

    survivor.stop()
    survivor.start()
    cluster.until("all other checks pass", lambda: http(survivor, "/readyz?exclude=votes")[0] == 200)
    assert http(survivor, "/readyz")[0] == 503
    cluster.until("the shard is named", lambda: f"in these shards: {shard['id']}\n" in http(survivor, "/readyz/votes")[1])
    others[0].start()
    cluster.await_ready(survivor)
