"""Backups that leave data out or meet damage, and parts that are restored into a running cluster."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from clusters import http
from disks import data_directory, flip_a_bit, in_loops
from nodes import WITHIN_S
from restore_points import archive_to_folder, next_point
from restoring import at, await_ranges, b64, etcd, etcd_keys, redis, restore, run

RUNBOOK = Path(__file__).parents[2] / "docs/operate/restore-part.md"
TWO_SHARDS = ("--redis", "--redis-shards=2")


def command(cluster, *words, code=0):
    return run(cluster, *words, *at(cluster.nodes[0]), code=code)


def backup_of(cluster, kind):
    """The arguments that name a backup of the present data."""
    if kind == "archive":
        point = next_point(cluster, source := archive_to_folder(cluster))
        command(cluster, "backup", "stop")
        return [source, f"--point={point['point']}"]
    command(cluster, "snapshot", "save", source := cluster.directory / "backup")
    return [source]


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.full)])
def test_the_runbook_brings_back_a_prefix_and_a_topic(cluster, tmp_path, shards):
    (node,) = cluster.start_kafka(1, [f"--shards={shards}"] if shards else [])
    await_ranges(cluster, node, shards, 1)
    command(cluster, "topic", "create", "orders", "--partitions=1", "--config=retention.ms=123456789")
    archive = archive_to_folder(cluster)
    for key in "config/a", "config/b", "other":
        command(cluster, "put", key, "then")
    command(cluster, "topic", "produce", "orders", "first", "second")
    point = next_point(cluster, archive)
    for key in "config/a", "config/c", "other":
        command(cluster, "put", key, "later")
    command(cluster, "topic", "produce", "orders", "third")
    next_point(cluster, archive)

    (tools := tmp_path / "tools").mkdir()
    (tools / "quorate").symlink_to(cluster.binary)
    variables = {
        "PATH": f"{tools}:{os.environ['PATH']}",
        "ARCHIVE": str(archive),
        "QUORATE_ENDPOINTS": f"127.0.0.1:{node.port}",
        "QUORATE_BROKERS": f"127.0.0.1:{node.kafka_port}",
        "ETCDCTL_COMMAND_TIMEOUT": f"{WITHIN_S}s",
        "TMPDIR": str(tools),
    }
    page = RUNBOOK.read_text()
    script = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).replace("1m ago", str(point["end_ms"]))
    said = subprocess.check_output(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, env=os.environ | variables, text=True)
    assert all(line in said for line in re.search(r"```text\n(.*?)```", page, re.DOTALL)[1].splitlines())
    assert [it.name for it in tools.iterdir()] == ["quorate"]
    assert etcd_keys(cluster, node) == {"config/a": "then", "config/b": "then", "other": "later"}
    command(cluster, "topic", "produce", "orders", "new")
    assert command(cluster, "topic", "consume", "orders").stdout.split() == ["first", "second", "new"]
    assert "123456789" in command(cluster, "topic", "describe", "orders").stdout


@pytest.mark.parametrize("kind", ["file", pytest.param("archive", marks=pytest.mark.full)])
def test_keys_come_back_under_another_prefix_and_replace_none_unasked(cluster, kind):
    (node,) = cluster.start(1, TWO_SHARDS)
    client = cluster.connect(node)
    client.pipeline([["SET", "a:text", "1", "EX", 3600], ["RPUSH", "a:list", *range(17_000)], ["SET", "other", 1]])
    client.pipeline([["SELECT", 3], ["HSET", "a:hash", "f", "v"], ["SELECT", 0]])
    command(cluster, "put", "a/kept", "1")
    etcd(cluster, node, "kv/put", key=b64("a/lock"), lease=etcd(cluster, node, "lease/grant", TTL=3600)["ID"])
    part = ["backup", "restore-part", *backup_of(cluster, kind)]
    client.ask("RPUSH", "a:list", "later")

    assert "restored 3 Redis keys" in command(cluster, *part, "--redis-prefix=a:", "--as=*:").stdout
    assert client.ask("LRANGE", "*:list", 0, -1) == [b"%d" % it for it in range(17_000)]
    assert client.ask("PEXPIRETIME", "*:text") == client.ask("PEXPIRETIME", "a:text")
    assert client.pipeline([["SELECT", 3], ["HGET", "*:hash", "f"], ["SELECT", 0]])[1] == b"v"
    assert "--detach-leases" in command(cluster, *part, "--prefix=a/", "--as=b/").stderr
    assert etcd_keys(cluster, node) == {"a/kept": "1", "a/lock": "", "b/kept": "1"}
    for flag in "--prefix", "--redis-prefix":
        assert "--replace" in command(cluster, *part, flag, "a", code=1).stderr
        assert "the backup has no" in command(cluster, *part, flag, "absent", code=1).stderr
    command(cluster, *part, "--redis-prefix=a:", "--replace")
    assert client.ask("LLEN", "a:list") == 17_000


@pytest.mark.full
@pytest.mark.parametrize("kind", ["file", "archive"])
def test_eventual_keys_long_values_and_a_trimmed_topic_come_back(cluster, kind):
    node, _, _ = cluster.start_kafka(3, TWO_SHARDS)
    client = redis(cluster, node)
    command(cluster, "eventual", "declare", "a:cart:", "--expiry")
    client.ask_all([("SADD", "a:cart:1", "x"), ("INCRBY", "a:cart:2", 7), ("SETBIT", "a:bits", 10**8, 1)])
    client.ask_all([("XADD", "a:log", f"{it}-1", "f", "v" * 500_000) for it in range(1, 13)])
    client.ask("PEXPIREAT", "a:cart:1", 2**42)
    client.ask("XGROUP", "CREATE", "a:log", "readers", "3-1")
    command(cluster, "topic", "create", "orders", "--partitions=1")
    command(cluster, "topic", "produce", "orders", "gone", "kept")
    command(cluster, "topic", "delete-records", "orders", "--partition=0", "--before-offset=1")
    part = ["backup", "restore-part", *backup_of(cluster, kind)]
    command(cluster, *part, "--redis-prefix=a:", "--as=b:")
    reads = [("SMEMBERS", "b:cart:1"), ("GET", "b:cart:2"), ("BITPOS", "b:bits", 1), ("XLEN", "b:log")]
    assert client.ask_all(reads) == [[b"x"], b"7", 10**8, 12]
    assert client.ask("PEXPIRETIME", "b:cart:1") == 2**42
    assert b"3-1" in client.ask("XINFO", "GROUPS", "b:log")[0]
    assert "--as" in command(cluster, *part, "--topic=orders", code=1).stderr
    command(cluster, *part, "--topic=orders", "--as=copy")
    (copy,) = json.loads(command(cluster, "topic", "describe", "copy", "--json").stdout)["partitions"]
    assert (copy["start"], copy["end"], command(cluster, "topic", "consume", "copy").stdout) == (1, 2, "kept\n")


@pytest.mark.parametrize("kind", ["file", pytest.param("archive", marks=pytest.mark.full)])
def test_consul_keys_and_the_offsets_of_a_group_come_back_with_the_rights_of_the_user(cluster, kind):
    (node,) = cluster.start_kafka(1, ["--consul", "--bcrypt-cost=4"])

    def consul(path, body=None):
        status, text = http(node, f"/v1/{path}", body, {"X-Consul-Token": "root:secret"}, "GET" if body is None else "PUT")
        assert status in (200, 404), text
        return json.loads(text or "[]")

    def keys(prefix):
        return {it["Key"]: (it["Value"], it["Flags"]) for it in consul(f"kv/{prefix}?recurse")}

    def offsets(group):
        described = json.loads(command(cluster, "group", "describe", group, "--json", root).stdout)
        return {it["topic"]: it["offset"] for it in described["partitions"]}

    cluster.until("the registry answers", lambda: http(node, "/v1/catalog/services")[0] == 200)
    session = consul("session/create", b'{"Behavior": "delete"}')["ID"]
    for path in "a/plain?flags=7", "a/with%20%3F/deep", f"a/locked?acquire={session}", "other":
        consul(f"kv/{path}", b"then")
    for topic in "orders", "other", "empty":
        command(cluster, "topic", "create", topic, "--partitions=1")
    for topic in "orders", "other":
        command(cluster, "topic", "produce", topic, "first", "second")
    command(cluster, "group", "reset-offsets", "billing", "--topic=orders", "--to-offset=1")
    part, root = ["backup", "restore-part", *backup_of(cluster, kind)], "--user=root:secret"
    consul("kv/a/plain", b"later")
    command(cluster, "group", "reset-offsets", "billing", "--to-latest")
    for words in "user add root:secret", "user add ann:secret", "grant ann --consul-key b/* --topic other --group own", "auth enable":
        command(cluster, *words.split())
    ann = "--user=ann:secret"

    assert "--detach-leases" in command(cluster, *part, "--consul-prefix=a/", "--as=b/", ann).stderr
    assert keys("b/") == {"b/plain": (b64("then"), 7), "b/with ?/deep": (b64("then"), 0)}
    assert "403" in command(cluster, *part, "--consul-prefix=a/", "--as=c/", ann, code=1).stderr and not keys("c/")
    assert "--replace" in command(cluster, *part, "--consul-prefix=a/", root, code=1).stderr
    assert "restored 3 Consul keys" in command(cluster, *part, "--consul-prefix=a/", "--replace", "--detach-leases", root).stdout
    assert keys("a/plain") == {"a/plain": (b64("then"), 7)}

    for flags, said in (
        (["--group=absent", root], "the backup has no"),
        (["--consul-prefix=absent", root], "the backup has no"),
        (["--group=billing", root], "--replace"),
        (["--group=billing", "--offsets-of=orders=empty", root], "does not reach"),
        (["--group=billing", "--offsets-of=orders=other", ann], "group billing"),
        (["--group=billing", "--as=own", ann], "topic orders"),
    ):
        assert said in command(cluster, *part, *flags, code=1).stderr
    assert offsets("billing") == {"orders": 2}
    command(cluster, *part, "--group=billing", "--as=own", "--offsets-of=orders=other", ann)
    assert "restored 1 offset of group billing" in command(cluster, *part, "--group=billing", "--replace", root).stdout
    assert (offsets("own"), offsets("billing")) == ({"other": 1}, {"orders": 1})


def test_a_snapshot_leaves_out_what_is_excluded_and_says_so(cluster):
    (node,) = cluster.start_kafka(1, TWO_SHARDS)
    redis(cluster, node).ask("SET", "key", "left out")
    for topic, record in ("scratch-1", "left out"), ("orders", "is saved"):
        command(cluster, "topic", "create", topic, "--partitions=1")
        command(cluster, "topic", "produce", topic, record)
    save = ["snapshot", "save", file := cluster.directory / "backup"]
    for name in "etcd", "orders":
        command(cluster, *save, "--exclude", name, code=2)
    saved = json.loads(command(cluster, *save, "--exclude=redis,topic/scratch-*", "--json").stdout)
    assert len(saved["warnings"]) == 1 and "redis, topic/scratch-*" in saved["warnings"][0] and not saved["salvaged"]
    assert b"is saved" in file.read_bytes() and b"left out" not in file.read_bytes()
    assert "no data of" in command(cluster, "backup", "restore-part", file, "--topic=scratch-1", "--as=new", code=1).stderr
    (node,) = restore(cluster, file, 1)
    assert redis(cluster, node).ask("DBSIZE") == 0


@pytest.mark.full
@pytest.mark.parametrize("kind", ["file", "archive"])
def test_the_data_of_a_damaged_leader_comes_from_another_replica(cluster, kind):
    nodes = cluster.start(3, ["--redis", "--redis-shards=1", "--corrupt-check-time=0"])
    values = {number: os.urandom(1000) for number in range(200)}
    redis(cluster, nodes[0]).ask_all([("SET", f"a:{number}", value) for number, value in values.items()])
    cluster.settle_leaders()
    (shard,) = nodes[0].shards()
    (leader,) = (node for node in nodes if node.member_id() == shard["leader"])

    def tables():
        return [it for it in in_loops(data_directory(leader), f"engine/{shard['id']}/*/tables/*") if it.stat().st_size > 100_000]

    cluster.until("the keys are in a table", lambda: leader.command("defrag") and tables())
    for table in tables():
        flip_a_bit(table, 50_000)
    command(cluster, "backup", "restore-part", *backup_of(cluster, kind), "--redis-prefix=a:", "--as=b:")
    assert redis(cluster, nodes[0]).ask_all([("GET", f"b:{number}") for number in values]) == list(values.values())
