"""Salvage and recovery use every sound replica that is left, and name what they lack."""

from __future__ import annotations

import json
import random
import shutil
from base64 import b64decode
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from disks import in_loops
from nodes import WITHIN_S, ask, leader_of
from restoring import ACCOUNTS, BALANCE, at, b64, balances, etcd, etcd_keys, redis, restore, run
from wire import Status

SYNCS = "etcd_disk_wal_fsync_duration_seconds_count"


def ranges(node):
    return json.loads(node.command("shards", "list", "--json", "--keyspace", "etcd") or "[]")


def start_without_copies(cluster):
    """Starts three nodes that have one range of etcd keys each. Returns a key of each node."""
    first, *_ = nodes = cluster.start(3, [*FOUR_SHARDS, "--shards", "3"])
    cluster.until("etcd's keys are in shards", lambda: len(ranges(first)) == 3)
    cluster.until("the setting is taken", lambda: first.command("shards", "placement", "--replicas", "1") is not None)

    def is_still():
        return all(len(it["members"] + it["leaving"]) == 1 and not it["is_moving"] for it in ranges(first) + first.shards())

    cluster.until("the moves end", is_still)
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer", "off") is not None)
    cluster.until("the moves end", is_still)
    for node, shard in zip(nodes, ranges(first)):
        source, target = f"{shard['members'][0]:x}", f"{node.member_id():x}"
        if source != target:
            run(cluster, "shards", "move", shard["id"], "--from", source, "--to", target, *at(first))
    cluster.until("the moves end", lambda: is_still() and [it["members"] for it in ranges(first)] == [[it.member_id()] for it in nodes])
    return {node: b64decode(shard["start"]).decode() + "!" for node, shard in zip(nodes, ranges(first))}


def put_all(cluster, keys, value):
    etcd(cluster, cluster.nodes[0], "kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(value)}} for key in keys])
    assert etcd_keys(cluster, cluster.nodes[0]) == dict.fromkeys(keys, value)


def data_dir(node):
    return Path(node.flags["--data-dir"])


def flip_a_bit(file, place):
    content = bytearray(file.read_bytes())
    content[place] ^= 1
    file.write_bytes(content)


@pytest.mark.full
def test_a_salvage_reads_the_ranges_of_other_members_and_is_not_implied_if_a_shard_is_missing(cluster):
    keys = start_without_copies(cluster)
    first, second, third = cluster.nodes
    put_all(cluster, keys.values(), "old")
    etcd(cluster, first, "kv/compaction", revision=etcd(cluster, first, "kv/range", key="AA==")["header"]["revision"])
    put_all(cluster, keys.values(), "new")
    third.kill()
    backup = cluster.directory / "backup"
    said = run(cluster, "snapshot", "save", backup, "--salvage", *at(first)).stderr
    assert said.count("no usable replica was found of the keys of etcd") == 1
    second.kill()
    assert "save what is left with --salvage" in run(cluster, "snapshot", "save", backup, *at(first), code=1).stderr
    [node] = restore(cluster, backup, 1)
    assert etcd_keys(cluster, node) == {keys[first]: "new", keys[second]: "new"}


def test_recovery_joins_the_replicas_of_several_directories_and_tears_no_transaction(cluster):
    keys = start_without_copies(cluster)
    first, second, third = cluster.nodes
    redis(cluster, first).ask_all([("SET", account, BALANCE) for account in ACCOUNTS])
    put_all(cluster, keys.values(), "old")
    third.stop()
    stale = shutil.copytree(data_dir(third), cluster.directory / "stale")
    third.start()
    put_all(cluster, keys.values(), "new")
    cluster.until("root has forgotten all commits", lambda: first.metric("quorate_etcd_ledger_commits") == 0)
    third.stop()
    said = run(cluster, "defrag", "--cluster", *at(first), code=1)
    assert (said.stdout.count("Finished"), said.stderr.count("Failed to defragment")) == (2, 1)
    first.stop()
    second.stop()
    first.arguments.append("--force-new-cluster")
    first.start()
    assert first.process.wait(WITHIN_S) == 1 and "has no usable replica" in first.log.read_text()
    first.arguments.pop()
    recover = ["recover", "--data-dir", data_dir(first), "--with", data_dir(second)]
    assert "add it with --with DIR" in run(cluster, *recover).stdout
    said = run(cluster, *recover, "--with", data_dir(third)).stdout
    assert "that data is missing" not in said and "lacks later writes" not in said
    assert "a replica lacks later writes" in run(cluster, *recover, "--with", stale, "--yes").stdout
    first.start()
    cluster.await_ready(first)
    assert etcd_keys(cluster, first) == dict.fromkeys(keys.values(), "old")
    assert balances(cluster, first) == [BALANCE] * len(ACCOUNTS)
    first.stop()
    assert "another cluster" in run(cluster, *recover, code=1).stderr


@pytest.mark.full
def test_recovery_names_the_keys_of_a_torn_redis_transaction_and_of_no_whole_one(cluster):
    first, second = cluster.start_shards(2, 2)

    def is_placed():
        first.command("shards", "placement", "--replicas", "1")
        shards = first.shards()
        if len(shards) != 2 or any(it["is_moving"] or len(it["members"] + it["leaving"]) > 1 for it in shards):
            return False
        misplaced = [(it, node.member_id()) for it, node in zip(shards, cluster.nodes) if it["members"] != [node.member_id()]]
        for shard, target in misplaced:
            first.command("shards", "move", str(shard["id"]), "--from", f"{shard['members'][0]:x}", "--to", f"{target:x}")
        return not misplaced

    def write(name):
        keys = "{b}" + name, "{a}" + name
        cluster.until("both shards take it", lambda: ask(first, "MSET", keys[0], 1, keys[1], 1) == Status("OK"))
        cluster.until("both shards have applied it", lambda: ask(first, "MGET", *keys) == [b"1", b"1"])

    cluster.until("each node has one shard", is_placed)
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer", "off") is not None)
    cluster.until("each node has one shard", is_placed)
    write("whole")
    second.stop()
    stale = shutil.copytree(data_dir(second), cluster.directory / "stale")
    second.start()
    write("torn")
    first.kill()
    said = json.loads(run(cluster, "recover", "--data-dir", data_dir(first), "--with", stale, "--json").stdout)
    torn = {(*it["keys"], *it["places"]) for it in said["concerns"] if it["kind"] == "redis_transaction"}
    assert torn == {(b64("{b}torn"), "redis:0-8191", "redis:8192-16383")}


def test_recovery_prefers_committed_writes_to_the_longer_log_of_a_deposed_leader(cluster):
    # The leader must go on for a while without its followers.
    nodes = cluster.start_shards(3, 1, NO_ELECTIONS)
    cluster.settle_leaders()
    deposed = leader_of(nodes)
    others = [node for node in nodes if node is not deposed]
    assert redis(cluster, deposed).ask("SET", "key", "old") == Status("OK")
    clients = [cluster.connect(deposed) for _ in range(30)]
    for node in others:
        node.kill()
    for client in clients:
        # Writes that come together would share an entry.
        before = deposed.metric(SYNCS)
        client.send("INCR", "unacknowledged")
        cluster.until(
            "the write is logged, or the leader has stepped down",
            lambda before=before: deposed.metric(SYNCS) > before or not deposed.metric("quorate_shards_led"),
        )
    deposed.kill()
    for node in nodes:
        del node.arguments[-len(NO_ELECTIONS) :]
    for node in others:
        node.start()
    cluster.until("the others take a write", lambda: ask(others[0], "SET", "key", "new") == Status("OK"))
    # After a crash, no log says that the last write is committed.
    for node in others:
        node.kill()
    recover = ["recover", "--data-dir", data_dir(deposed), "--yes", *(f"--with={data_dir(node)}" for node in others)]
    # A file in the place of a folder interrupts the first attempt.
    obstacle = data_dir(deposed) / "recovering"
    obstacle.touch()
    run(cluster, *recover, code=1)
    obstacle.unlink()
    obstacle.mkdir()
    assert "give the same directories again" in run(cluster, *recover[:-1], code=1).stderr
    run(cluster, *recover)
    deposed.start()
    cluster.await_ready(deposed)
    assert redis(cluster, deposed).ask("MGET", "key", "unacknowledged") == [b"new", None]
    others[0].arguments.append("--force-new-cluster")
    others[0].start()
    assert others[0].process.wait(WITHIN_S) == 1 and "has gone into the recovery" in others[0].log.read_text()


def test_recovery_names_a_damaged_replica_or_log_and_keeps_the_rest(cluster):
    [node] = cluster.start(1, FOUR_SHARDS)
    values = random.Random(1)
    redis(cluster, node).ask_all([("SET", "a", 1), *(("SET", f"{{b}}{key}", values.randbytes(4000)) for key in range(100))])
    etcd(cluster, node, "kv/put", key=b64("key"), value=b64("value"))
    assert node.command("defrag")
    flip_a_bit(max(in_loops(data_dir(node), "engine/*/*/tables/*"), key=lambda table: table.stat().st_size), 200_000)
    said = run(cluster, "snapshot", "save", cluster.directory / "backup", "--salvage", *at(node))
    assert "redis: 1 keys" in said.stdout and "is missing: the keys of hash slot 3300" in said.stderr
    redis(cluster, node).ask_all([("SET", "c", "to be damaged"), ("SET", "d", 1)])
    node.kill()
    recover = ["recover", "--data-dir", data_dir(node)]
    assert "is missing: the keys of hash slot 3300" in run(cluster, *recover).stdout

    [log] = [file for file in in_loops(data_dir(node), "log/*") if b"to be damaged" in file.read_bytes()]
    flip_a_bit(log, log.read_bytes().index(b"to be damaged"))
    assert "to go on without its log" in run(cluster, *recover, code=1).stderr
    assert log.exists()
    assert "this node's log was damaged" in run(cluster, *recover, "--yes").stdout
    node.start()
    cluster.await_ready(node)
    assert etcd_keys(cluster, node) == {"key": "value"}
    cluster.until("the sound shard has its key", lambda: ask(node, "MGET", "a", "{b}0") == [b"1", None])
