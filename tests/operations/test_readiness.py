"""An operator who waits for `/readyz` loses no data."""


from clusters import http
from disks import replace_disk
from eventual_keys import OK, await_replies
from nodes import PatientConnection


def test_disks_are_replaced_one_by_one_in_a_cluster_without_shards(cluster):
    """The clusters of `tests/guarantees` all have shards."""
    nodes = cluster.start(3, [])
    cluster.until("a key is written", lambda: nodes[0].command("put", "key", "value"))
    for node in nodes:
        replace_disk(node)
        cluster.await_ready(node)
        assert node.metric("quorate_member_is_counted") == 1
    cluster.until("the key is read", lambda: nodes[0].command("get", "key") == "key\nvalue\n")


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
