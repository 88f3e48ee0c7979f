"""A restore with `--hold-time`. The short-lived data is written during a hold, so no verdict depends on the host's speed."""

import json
import time
from contextlib import closing

import pytest
from clusters import http
from doctor_findings import await_findings
from kafka_connection import Connection
from restore_points import archive_to_folder, next_point, restore_point
from restoring import at, await_ranges, b64, etcd, etcd_keys, redis, restore, run
from wire import Error

APIS = ["--redis", "--redis-shards=2", "--consul", "--probe-networks=127.0.0.1/32", "--auto-compaction-retention=1s"]
# The shortest lease has 2 s, and ends up to a second late.
LONGER_THAN_ALL_S = 4


def command(cluster, *words, code=0):
    return run(cluster, *words, *at(cluster.nodes[0]), code=code).stdout


def restored(cluster, kind, count, *flags):
    """Replaces the cluster with one from a backup, and returns its first node."""
    arguments, name = cluster.nodes[0].arguments, f"backup-{cluster.nodes[0].port}"
    if kind == "archive":
        point = next_point(cluster, archive := archive_to_folder(cluster, name=name))
        restore_point(cluster, archive, count, arguments, f"--point={point['point']}", *flags)
    else:
        command(cluster, "snapshot", "save", file := cluster.directory / name)
        restore(cluster, file, count, arguments, flags)
    return cluster.nodes[0]


def consul(cluster, node, path, body=None):
    answers = []
    encoded, method = (None, "GET") if body is None else (json.dumps(body).encode(), "PUT")
    cluster.until(path, lambda: answers.append(http(node, f"/v1/{path}", encoded, method=method)) or answers[-1][0] in (200, 404))
    return json.loads(answers[-1][1] or "null")


def write_short_lived(cluster, node):
    writes = [("SET", "key", 1, "PX", 1), ("HSET", "hash", "field", 1), ("HPEXPIRE", "hash", 1, "FIELDS", 1, "field")]
    writes += [("SET", "cart:1", 1, "PX", 1), ("TASK.ADD", "queue", "task", ""), ("SET", "fed:1", 1)]
    assert not any(isinstance(it, Error) for it in redis(cluster, node).ask_all(writes))
    etcd(cluster, node, "kv/put", key=b64("leased"), lease=etcd(cluster, node, "lease/grant", TTL=1)["ID"])
    command(cluster, "topic", "produce", "brief", "record")
    consul(cluster, node, "agent/check/register", {"Name": "ttl", "TTL": "1s", "Status": "passing"})
    probe = {"Name": "probe", "TCP": f"127.0.0.1:{node.port + 7}", "Interval": "1s", "Status": "passing"}
    consul(cluster, node, "agent/check/register", probe)
    session = consul(cluster, node, "session/create", {"Checks": ["ttl"], "Behavior": "delete"})["ID"]
    assert consul(cluster, node, f"kv/locked?acquire={session}", "holder")


def survivors(cluster, node):
    """For each kind of data, whether time has left it alone."""
    client, checks = redis(cluster, node), consul(cluster, node, "agent/checks")
    return {
        "Redis key": client.ask("GET", "key") == b"1",
        "Redis key in a script": client.ask("EVAL", "return redis.call('GET', KEYS[1])", 1, "key") == b"1",
        "Redis keys of two shards": client.ask("EXISTS", "key", "hash", "fed:1") == 3,
        "Redis field": client.ask("HGET", "hash", "field") == b"1",
        "eventual key": client.ask("GET", "cart:1") == b"1",
        "leased key": "kvs" in etcd(cluster, node, "kv/range", key=b64("leased")),
        "history": http(node, "/v3/kv/range", json.dumps({"key": b64("leased"), "revision": 1}).encode())[0] == 200,
        # The command fails if the retention deletes the record just before its fetch.
        "record": node.command("topic", "consume", "brief") != "",
        "TTL check": checks["ttl"]["Status"] == "passing",
        "probed check": checks["probe"]["Status"] == "passing",
        "key of a session": consul(cluster, node, "kv/locked") is not None,
    }


def assert_held(cluster, node):
    time.sleep(LONGER_THAN_ALL_S)
    assert [kind for kind, is_there in survivors(cluster, node).items() if not is_there] == []
    client = cluster.connect(node)
    for claim in ["TASK.CLAIM", "queue", 1000], ["EVAL", "return redis.call('TASK.CLAIM', KEYS[1], 1000)", 1, "queue"]:
        assert "time is held" in client.ask(*claim).text
    assert [command(cluster, "topic", "consume", it) for it in ("brief", "changes")] == ["record\n", ""]
    assert node.metric("quorate_time_held") == 1


@pytest.mark.parametrize(
    ("kind", "count", "shards"),
    [("archive", 1, 0), pytest.param("file", 1, 0, marks=pytest.mark.full), pytest.param("archive", 3, 2, marks=pytest.mark.full)],
)
def test_nothing_expires_or_runs_in_any_keyspace_until_time_is_released(cluster, kind, count, shards):
    (node,) = cluster.start_kafka(1, [*APIS[:-1], f"--shards={shards}"] if shards else APIS[:-1])
    await_ranges(cluster, node, shards, 1)
    command(cluster, "eventual", "declare", "cart:", "-r1", "-w1", "--expiry")
    command(cluster, "topic", "create", "brief", "--partitions=1", "--config=retention.ms=1")
    feed = ["feed", "create", "--keyspace=redis", "--prefix=fed:", "--topic=changes"]
    if kind == "archive":
        command(cluster, *feed)
    redis(cluster, node).ask_all([("SET", key, 1, "PXAT", 2**42) for key in ("lasting", "cart:lasting")])
    node.arguments.append(APIS[-1])
    before_ms = time.time() * 1000
    node = restored(cluster, kind, count, "--hold-time")
    if kind == "file":
        command(cluster, *feed)
    held_ms = json.loads(cluster.status("--json"))[0]["time_hold"]["at_ms"]
    assert before_ms - 1000 < held_ms < time.time() * 1000 and "time is held at 20" in cluster.status()
    assert [redis(cluster, node).ask("PTTL", key) for key in ("lasting", "cart:lasting")] == pytest.approx([2**42 - held_ms] * 2, abs=1000)
    await_findings(cluster.binary, node, {"time-held": cluster.nodes})

    write_short_lived(cluster, node)
    for each in cluster.nodes:
        each.kill()
        each.start()
    for each in cluster.nodes:
        cluster.await_ready(each)
    assert_held(cluster, node)

    assert json.loads(command(cluster, "backup", "release-time", "--json")) == {"was_held": True}
    assert node.metric("quorate_time_held") == 0
    cluster.until("all is expired", lambda: not any(survivors(cluster, node).values()))
    cluster.until("the feed runs", lambda: command(cluster, "topic", "consume", "changes") != "")
    assert b"task" in redis(cluster, node).ask("TASK.CLAIM", "queue", 1000)
    assert "not held" in command(cluster, "backup", "release-time") and "time is held" not in cluster.status()


@pytest.mark.full
@pytest.mark.parametrize("kind", ["file", "archive"])
def test_the_backup_of_a_held_cluster_has_its_time_and_is_held_only_on_request(cluster, kind):
    cluster.start(1, APIS[:2])
    redis(cluster, restored(cluster, kind, 1, "--hold-time")).ask("SET", "key", 1, "PX", 1)
    assert redis(cluster, restored(cluster, kind, 1, "--hold-time")).ask("GET", "key") == b"1"
    node = restored(cluster, kind, 1)
    assert (redis(cluster, node).ask("GET", "key"), node.metric("quorate_time_held")) == (None, 0)


@pytest.mark.full
def test_a_recovery_keeps_the_hold(cluster):
    cluster.start(1, APIS[:2])
    node = restored(cluster, "file", 1, "--hold-time")
    redis(cluster, node).ask("SET", "key", 1, "PX", 1)
    assert node.stop() == 0
    run(cluster, "recover", "--data-dir", node.flags["--data-dir"], "--yes")
    node.start()
    cluster.await_ready(node)
    assert (redis(cluster, node).ask("GET", "key"), node.metric("quorate_time_held")) == (b"1", 1)


@pytest.mark.full
def test_a_cluster_without_shards_holds_its_leases_and_gets_shards_later(cluster):
    cluster.start(1, [])
    node = restored(cluster, "file", 1, "--hold-time")
    etcd(cluster, node, "kv/put", key=b64("leased"), lease=etcd(cluster, node, "lease/grant", TTL=1)["ID"])
    assert node.stop() == 0
    node.arguments = APIS[:2]
    node.start()
    cluster.await_ready(node)
    redis(cluster, node).ask("SET", "key", 1, "PX", 1)
    time.sleep(LONGER_THAN_ALL_S)
    assert "leased" in etcd_keys(cluster, node) and redis(cluster, node).ask("GET", "key") == b"1"
    command(cluster, "backup", "release-time")
    cluster.until("both expire", lambda: not etcd_keys(cluster, node) and redis(cluster, node).ask("GET", "key") is None)


@pytest.mark.full
@pytest.mark.parametrize("kind", ["file", "archive"])
def test_the_backup_of_the_last_release_is_held(cluster, last_release, kind):
    newer, cluster.binary = cluster.binary, last_release
    (node,) = cluster.start(1, APIS[:2])
    redis(cluster, node).ask_all([("SET", key, 1, "EX", 3600) for key in ("a", "b")])
    if kind == "file":
        command(cluster, "snapshot", "save", file := cluster.directory / "backup")
        cluster.binary = newer
        restore(cluster, file, 1, APIS[:2], ["--hold-time"])
    else:
        next_point(cluster, archive := archive_to_folder(cluster))
        cluster.binary = newer
        restore_point(cluster, archive, 1, APIS[:2], "--hold-time")
    client = redis(cluster, cluster.nodes[0])
    client.ask("SET", "brief", 1, "PX", 1)
    time.sleep(0.1)
    assert client.ask("MGET", "a", "b", "brief") == [b"1"] * 3 and 0 < client.ask("TTL", "a") <= 3600
    command(cluster, "backup", "release-time")
    cluster.until("the key expires", lambda: client.ask("MGET", "a", "b", "brief") == [b"1", b"1", None])


@pytest.mark.full
def test_the_offsets_of_a_group_outlast_their_retention(cluster):
    """A coordinator searches for expired offsets once in each period of retention, and that is at least a minute."""
    (node,) = cluster.start_kafka(1)
    command(cluster, "topic", "create", "orders", "--partitions=1")
    with closing(Connection(node.kafka_port)) as broker:
        setting = {"Name": "offsets.retention.minutes", "Value": "1"}
        changed = broker.ask("IncrementalAlterConfigs", 1, Resources=[{"ResourceType": 4, "Configs": [setting]}])
        assert changed["Responses"][0]["ErrorCode"] == 0
    node = restored(cluster, "file", 1, "--hold-time")

    def ask(api, version, **fields):
        with closing(Connection(node.kafka_port)) as broker:
            return broker.ask(api, version, GroupId="billing", **fields)["Topics"][0]["Partitions"][0]

    def offset():
        return ask("OffsetFetch", 5, Topics=[{"Name": "orders", "PartitionIndexes": [0]}])["CommittedOffset"]

    topics = [{"Name": "orders", "Partitions": [{"CommittedOffset": 7}]}]
    cluster.until("the offset is stored", lambda: ask("OffsetCommit", 4, RetentionTimeMs=1, Topics=topics)["ErrorCode"] == 0)
    time.sleep(70)
    assert offset() == 7
    command(cluster, "backup", "release-time")
    time.sleep(45)
    cluster.until("the offset expires", lambda: offset() == -1)
