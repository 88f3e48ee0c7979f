"""Data nodes hold replicas without a vote in the cluster, and a cluster in three zones survives the loss of one."""

import base64
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS, http
from nodes import WITHIN_S, PatientConnection
from restoring import start_at_level_0
from wire import Status

BOTH_APIS = [*FOUR_SHARDS, "--shards", "3"]
# Their first bytes differ, so that they lie in different shards of etcd's keyspace too.
KEYS = [bytes([first]) + b"key" for first in range(1, 256, 8)]


def listing(node, *words):
    return json.loads(node.command(*words, "--json") or "null")


def all_shards(node):
    """The shards of both keyspaces; none unless both are listed."""
    redis, etcd = node.shards(), listing(node, "shards", "list", "--keyspace", "etcd")
    return redis + etcd if redis and etcd else []


def await_shards(cluster, what, condition):
    """Waits until no shard changes, and the list of shards meets the condition."""

    def holds():
        shards = all_shards(cluster.nodes[0])
        return bool(shards) and not any(it["is_moving"] or it.get("is_beginning") for it in shards) and condition(shards)

    cluster.until(what, holds)


def run(cluster, *words):
    """Repeats a command until it succeeds, and returns what it has printed."""
    printed = []
    cluster.until(" ".join(words), lambda: printed.append(cluster.nodes[0].command(*words)) or printed[-1] is not None)
    return printed[-1]


def etcd(cluster, node, call, **fields):
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()}).encode()
    answers = []
    cluster.until(f"{node.name} answers", lambda: answers.append(http(node, f"/v3/kv/{call}", body)) or answers[-1][0] == 200)
    return json.loads(answers[-1][1])


def write(cluster, node, value):
    assert PatientConnection(node.redis_port).ask_all([("SET", key, value) for key in KEYS]) == [Status("OK")] * len(KEYS)
    for key in KEYS:
        etcd(cluster, node, "put", key=key, value=value)


def check(cluster, node, value):
    assert PatientConnection(node.redis_port).ask_all([("GET", key) for key in KEYS]) == [value] * len(KEYS)
    found = etcd(cluster, node, "range", key=b"\0", range_end=b"\0")["kvs"]
    assert [base64.b64decode(it["value"]) for it in found] == [value] * len(KEYS)


def in_zone(index):
    return {"QUORATE_ZONE": "abc"[index % 3]}


@pytest.mark.full
def test_nine_nodes_lose_the_zone_of_the_leader_and_serve_on(cluster):
    nodes = cluster.start(3, BOTH_APIS, in_zone)
    write(cluster, nodes[0], b"first")
    # Redis keeps the default of five.
    run(cluster, "shards", "placement", "--keyspace", "etcd", "--replicas", "3")
    for index in range(3, 9):
        cluster.await_ready(cluster.add_data_node(in_zone(index)))
    ids = [node.member_id() for node in nodes]

    def is_spread(shards):
        shares = [sorted(map(it["zones"].count, "abc")) for it in shards]
        holders = {member for it in shards for member in it["members"]}
        is_led_by_data_node = any(it["leader"] in ids[3:] for it in shards)
        return shares == [[1, 2, 2]] * 4 + [[1, 1, 1]] * 3 and holders == set(ids) and is_led_by_data_node

    await_shards(cluster, "the replicas are spread over all nodes and zones", is_spread)
    members = run(cluster, "member", "list")
    assert (members.count("voter"), members.count("data node"), members.count("warning")) == (3, 6, 0), members
    check(cluster, nodes[8], b"first")
    write(cluster, nodes[7], b"second")

    lost = nodes[max(range(3), key=lambda index: nodes[index].metric("etcd_server_is_leader")) :: 3]
    for node in lost:
        node.kill()
    survivors = [node for node in nodes if node not in lost]
    for node in survivors:
        check(cluster, node, b"second")
    write(cluster, survivors[-1], b"third")

    for node in lost:
        node.start()
    for node in lost:
        cluster.await_ready(node)
        check(cluster, node, b"third")


@pytest.mark.parametrize("loops", ["1", pytest.param("2", marks=pytest.mark.full)])
def test_a_data_node_is_restarted_wiped_drained_and_removed_and_another_is_promoted(cluster, loops):
    (voter,) = cluster.start(1, [*BOTH_APIS, "--event-loops", loops])
    promoted, removed = cluster.add_data_node(), cluster.add_data_node()
    await_shards(cluster, "each node has all shards", lambda shards: all(len(it["members"]) == 3 for it in shards))
    write(cluster, removed, b"value")

    assert removed.stop() == 0
    removed.start()
    cluster.await_ready(removed)
    for node in (promoted, removed):
        node.kill()
        shutil.rmtree(node.flags["--data-dir"])
        node.start()
        cluster.await_ready(node)
        check(cluster, node, b"value")
    assert run(cluster, "member", "list").count("data node") == 2

    assert voter.command("member", "remove", removed.name) is None, "it has replicas"
    run(cluster, "shards", "drain", removed.name, "--wait")
    cluster.until("it is removed", lambda: changes_members(voter, "remove", removed, "data node", 1))
    removed.process.wait(WITHIN_S)
    cluster.until("the other votes", lambda: changes_members(voter, "promote", promoted, "voter", 2))
    check(cluster, promoted, b"value")


def changes_members(node, change, member, state, count):
    """Asks for a change, whose answer may be lost. Returns whether so many members are in this state then."""
    node.command("member", change, member.name)
    return (node.command("member", "list") or "").count(state) == count


def test_an_operator_is_told_of_a_zone_that_the_cluster_depends_on(cluster):
    nodes = cluster.start(3, environment=lambda index: {"QUORATE_ZONE": "aab"[index]})
    cluster.until("the zones are known", lambda: nodes[0].metric("quorate_zones_critical") == 1)
    for command in (["status"], ["member", "list"], ["shards", "list"], ["shards", "topology"]):
        printed = run(cluster, *command)
        assert "zone a would stop the cluster" in printed and "zone a would stop these shards: 1024" in printed, printed
        assert "zone b" not in printed
    assert nodes[1].stop() == 0
    nodes[1].environment["QUORATE_ZONE"] = "c"
    nodes[1].start()
    cluster.until("the warnings are gone", lambda: "warning" not in run(cluster, "shards", "topology"))


def test_a_drain_that_costs_replicas_warns(cluster):
    first, *_ = cluster.start(3)
    command = [cluster.binary, "shards", "drain", "n3", "--endpoints", f"127.0.0.1:{first.port}"]
    runs = (subprocess.run(command, capture_output=True, text=True, check=False) for _ in range(10))
    assert "only 2 of their 5 replicas" in next(done for done in runs if done.returncode == 0).stderr


def log_of(node):
    return node.log.read_text(errors="replace")


def await_replicas(cluster, members):
    """Waits until each Redis shard is on exactly these nodes."""
    ids = {node.member_id() for node in members}

    def holds():
        shards = cluster.nodes[0].shards()
        return bool(shards) and all(set(it["members"]) == ids and not it["is_moving"] for it in shards)

    cluster.until("the replicas are in place", holds)


def test_new_shards_serve_although_most_data_nodes_have_just_died(cluster):
    (voter,) = cluster.start(1, [], in_zone)
    for node in [cluster.add_data_node(in_zone(index)) for index in (1, 2)]:
        cluster.await_ready(node)
    cluster.until("both have started", lambda: run(cluster, "member", "list").count("data node") == 2)
    for node in cluster.nodes:
        node.kill()
    voter.arguments = BOTH_APIS
    voter.start()
    cluster.until("there are shards", lambda: bool(all_shards(voter)))
    write(cluster, voter, b"value")
    check(cluster, voter, b"value")


def test_a_restart_without_the_flag_keeps_the_zone_and_a_missing_zone_is_logged(cluster):
    (voter,) = cluster.start(1, environment=in_zone)
    cluster.await_ready(cluster.add_data_node())
    assert voter.stop() == 0
    del voter.environment["QUORATE_ZONE"]
    # A new URL makes the node introduce itself again.
    voter.flags["--advertise-client-urls"] = url = f"http://localhost:{voter.port}"
    voter.start()
    cluster.until("it has introduced itself", lambda: url in run(cluster, "member", "list"))
    assert "these members have no zone: n2;" in run(cluster, "shards", "topology")
    cluster.until("the log warns", lambda: "only some members have a zone" in log_of(voter))


def test_the_only_voter_recovers_a_damaged_loop_from_data_nodes(cluster):
    (voter,) = cluster.start(1, ["--redis", "--event-loops", "2"])
    for _ in range(2):
        cluster.await_ready(cluster.add_data_node())
    await_replicas(cluster, cluster.nodes)
    PatientConnection(voter.redis_port).ask_all([("SET", key, key * 1000) for key in KEYS])
    voter.kill()
    loop = Path(voter.flags["--data-dir"]) / "loop-1"
    with min((loop / "log").iterdir()).open("r+b") as segment:
        segment.seek(8)
        segment.write(b"\xff" * 8192)
    voter.start()
    cluster.await_ready(voter)
    assert (loop / "corrupt-1").exists()
    assert PatientConnection(voter.redis_port).ask_all([("GET", key) for key in KEYS]) == [key * 1000 for key in KEYS]


def test_a_data_node_that_was_wiped_logs_a_missing_leader(cluster):
    (voter,) = cluster.start(1)
    cluster.await_ready(cluster.add_data_node())
    node = cluster.add_data_node()
    cluster.await_ready(node)
    await_replicas(cluster, cluster.nodes)
    node.kill()
    shutil.rmtree(node.flags["--data-dir"])
    node.start()
    cluster.await_ready(node)
    before = len(log_of(node))
    voter.kill()
    cluster.until("the log warns", lambda: "answers only serializable reads" in log_of(node)[before:])


def test_wrong_requests_are_refused_with_a_reason(cluster):
    (node,) = start_at_level_0(cluster, 1)

    def refusal(*words):
        done = subprocess.run([node.program, *words], capture_output=True, text=True, check=False, timeout=WITHIN_S)
        assert done.returncode != 0
        return done.stderr

    at_node = ["--endpoints", f"127.0.0.1:{node.port}"]
    peer_url = f"http://127.0.0.1:{node.port + 5}"
    assert "a data node before all members" in refusal("member", "add", "n2", "--data-node", "--peer-urls", peer_url, *at_node)
    refused = node.try_start("--zone", "a b")
    assert refused.returncode != 0 and "eu-west-1a" in refused.stderr


@pytest.mark.full
def test_the_balancer_learns_the_size_of_a_shard(cluster):
    (node,) = cluster.start(1, ["--redis", "--event-loops", "2"])
    connection = PatientConnection(node.redis_port)
    for number in range(100):
        connection.ask("SET", f"{{a}}{number}", os.urandom(1 << 20))
    cluster.until("the size is recorded", lambda: listing(node, "shards", "topology")["nodes"][0]["bytes"] >= 32 << 20)


@pytest.mark.full
def test_zones_and_data_nodes_wait_for_the_end_of_an_upgrade(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(level=8)
    nodes = cluster.start(3, BOTH_APIS)
    cluster.binary = newer
    write(cluster, nodes[0], b"value")
    for index, node in enumerate(nodes):
        assert "zone" not in run(cluster, "member", "list")
        run(cluster, "shards", "placement", "--split-mib", str(600 + index))
        assert node.stop() == 0
        node.program, node.environment = newer, in_zone(index)
        node.start()
        cluster.await_ready(node)
    run(cluster, "shards", "placement", "--replicas", "3")
    added = cluster.add_data_node(in_zone(0))
    cluster.await_ready(added)
    member = added.member_id()
    await_shards(cluster, "the data node has replicas", lambda shards: any(member in it["members"] for it in shards))
    for node in nodes:
        assert node.stop() == 0
    for node in nodes:
        node.start()
    cluster.await_ready(added)
    check(cluster, added, b"value")
    cluster.until("any zone may be lost", lambda: "warning" not in run(cluster, "shards", "topology"))
