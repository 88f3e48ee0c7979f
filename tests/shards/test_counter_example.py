"""The example in `crates/examples/counter` gets placement, snapshots, repair, backups and `status` from its line in the server's list."""

import json

import pytest
from clusters import http
from disks import data_directory, flip_a_bit, in_loops, replace_disk
from nodes import ask
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, etcd, restore, run

SHARDS = 4


def call(node, name, headers=None, **request):
    """The status of a call, and its JSON."""
    status, body = http(node, f"/keyspaces/counters/{name}", json.dumps(request).encode(), headers)
    return status, json.loads(body) if status else {}


def values(cluster, node):
    found = []
    for counter in range(SHARDS):

        def is_read(counter=counter):
            status, answer = call(node, "read", counter=counter)
            found.extend([answer["value"]] if status == 200 else [])
            return status == 200

        cluster.until(f"counter {counter} is read", is_read)
    return found


def count_up(cluster):
    """Adds to each counter, and returns the values. An addition without an answer may have happened, so the values are read."""
    node = cluster.nodes[0]
    before = values(cluster, node)
    for counter in range(SHARDS):
        cluster.until("an amount is added", lambda it=counter: call(node, "add", counter=it, amount=1000 + it)[0] == 200)
    after = values(cluster, node)
    assert all(new > old and (new - old) % (1000 + it) == 0 for it, (old, new) in enumerate(zip(before, after, strict=True)))
    return after


def start(cluster, count, *arguments):
    nodes = cluster.start(count, arguments)
    if http(nodes[0], "/keyspaces/counters/read", b"{}")[0] == 404:
        pytest.skip("this binary does not have the example; that of `cargo test --workspace` has it")
    cluster.await_level()
    assert not topology(nodes[0]).get("keyspaces"), "the example is dormant"

    def exists():
        call(nodes[0], "create", shards=SHARDS)
        return bool(topology(nodes[0]).get("keyspaces"))

    cluster.until("the counters exist", exists)
    return nodes


def topology(node):
    return json.loads(node.command("shards", "topology", "--json") or "{}")


def shards(node):
    return json.loads(node.command("shards", "list", "--keyspace", "partitions", "--json") or "[]")


def engines(node):
    """The folders of a node's counters. The ids of shards begin at 1024."""
    return [it for it in in_loops(data_directory(node), "engine/*") if it.name.isdigit() and int(it.name) >= 1024]


def await_replicas(cluster, counts):
    cluster.until(f"the nodes have {counts} replicas", lambda: [len(engines(node)) for node in cluster.nodes] == counts)


def change(cluster, *words):
    cluster.until(f"{words} succeeds", lambda: cluster.nodes[0].command("shards", *words) is not None)


def await_status(cluster, text):
    cluster.until(f"the status says {text!r}", lambda: text in (cluster.nodes[0].command("status") or ""))


def test_a_new_member_gets_replicas_and_the_balancer_spreads_the_shards(cluster):
    start(cluster, 3, "--event-loops", "2")
    expected = count_up(cluster)
    await_replicas(cluster, [SHARDS] * 3)
    cluster.await_ready(cluster.add_data_node())
    await_replicas(cluster, [SHARDS] * 4)
    change(cluster, "placement", "--keyspace", "counters", "--replicas", "1")
    await_replicas(cluster, [1] * 4)
    assert [values(cluster, node) for node in cluster.nodes] == [expected] * 4
    assert topology(cluster.nodes[0])["keyspaces"] == [{"name": "counters", "kind": "counters", "replicas": 1, "shards": SHARDS}]


def test_a_wiped_node_gets_snapshots_and_leads_and_the_status_names_its_loss(cluster):
    first, second, third = start(cluster, 3)
    count_up(cluster)
    third.kill()
    await_status(cluster, "under-replicated shards of counters")
    expected = count_up(cluster)
    # No log has the first state of a shard, so an empty replica can only begin with a snapshot.
    replace_disk(third)
    cluster.await_ready(third)
    await_replicas(cluster, [SHARDS] * 3)
    change(cluster, "placement", "--keyspace", "counters", "--replicas", "1")
    for node in first, second:
        change(cluster, "drain", node.name)
    await_replicas(cluster, [0, 0, SHARDS])
    assert values(cluster, first) == expected
    cluster.until("it is listed as the leader", lambda: [it["leader"] for it in shards(first)] == [third.member_id()] * SHARDS)
    assert "--keyspace partitions" in first.command("shards", "list")
    third.kill()
    await_status(cluster, "unavailable shards of counters")


def test_the_scrub_finds_a_damaged_replica_and_the_cluster_replaces_it(cluster):
    first, second, third = start(cluster, 3, "--corrupt-check-time", "200ms")
    expected = count_up(cluster)
    await_replicas(cluster, [SHARDS] * 3)

    def tables():
        return sorted(engines(third)[0].glob("*/tables/*"))

    cluster.until("a counter is in a file", lambda: third.command("defrag") and tables())
    flip_a_bit(tables()[-1], 50)
    cluster.until("the damage is repaired", lambda: "a damaged replica is repaired" in third.log.read_text())
    assert [node.metric("quorate_damage_found_total") for node in cluster.nodes] == [0, 0, 1]
    change(cluster, "placement", "--keyspace", "counters", "--replicas", "1")
    for node in first, second:
        change(cluster, "drain", node.name)
    await_replicas(cluster, [0, 0, SHARDS])
    assert values(cluster, third) == expected


def test_a_backup_and_the_archive_restore_the_counters(cluster):
    (node,) = start(cluster, 1)
    saved, backup = count_up(cluster), cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(node))
    assert f"counters: {SHARDS} keys in {SHARDS} shards" in run(cluster, "snapshot", "status", backup).stdout
    count_up(cluster)
    assert [values(cluster, node) for node in restore(cluster, backup, 3, ())] == [saved] * 3

    archive = archive_to_folder(cluster)
    next_point(cluster, archive)
    # These additions come after the archive's bases, so the restore has to replay them.
    archived = count_up(cluster)
    next_point(cluster, archive)
    restore_point(cluster, archive, 1, ())
    assert values(cluster, cluster.nodes[0]) == archived


def test_only_administrators_may_call_and_the_calls_are_audited(cluster):
    (node,) = start(cluster, 1, "--audit", "--bcrypt-cost", "4")
    expected = count_up(cluster)
    assert "does not exist" in call(node, "add", counter=SHARDS, amount=1)[1]["message"]
    assert call(node, "add", amount=-1)[0] == 400
    assert call(node, "create", shards=1)[0] != 200
    assert call(node, "add", {"Origin": "http://other.example"}, amount=1)[0] == 403
    for name in "root", "ann":
        etcd(cluster, node, "auth/user/add", name=name, password="secret")
    etcd(cluster, node, "auth/user/grant", user="root", role="root")
    etcd(cluster, node, "auth/enable")
    root, ann = ({"Authorization": etcd(cluster, node, "auth/authenticate", name=it, password="secret")["token"]} for it in ("root", "ann"))
    assert "user name is empty" in call(node, "add", amount=1)[1]["message"]
    assert call(node, "add", ann, amount=1)[0] == 403
    assert call(node, "read", root) == (200, {"value": expected[0]})
    cluster.until("the refusal is audited", lambda: any("KeyspaceCall" in it and "ann" in it for it in node.log.read_text().splitlines()))


def test_the_redis_password_guards_the_calls(cluster):
    (node,) = cluster.start(1)
    ask(node, "CONFIG", "SET", "requirepass", "secret")
    cluster.until("the password is in force", lambda: "NOAUTH" in str(ask(node, "GET", "key")))
    status, refusal = http(node, "/v3/shards/create", b"{}")
    assert status in (401, 403)
    assert call(node, "create", shards=1) == (status, json.loads(refusal))
