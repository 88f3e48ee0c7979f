"""The cluster frees the registry's history by itself, and leaves the history of users' etcd keys alone."""

import json
import random
import re
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from clusters import NO_ELECTIONS, http
from nodes import WITHIN_S
from registries import PREFIX, Agent, await_registry, start_quorate
from restoring import at, b64, etcd, restore, run

VALUE_BYTES = 20 << 10
BUSY = PREFIX + "kv/busy"
EVERYTHING = {"key": "AA==", "range_end": "AA=="}
AFTER_THE_REGISTRY = {"key": b64("0"), "range_end": "AA=="}


def rewrite(agent, times):
    """Writes one key with values that cannot be compressed, and then with the value `last`."""
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(lambda seed: agent.put("kv/busy", random.Random(seed).randbytes(VALUE_BYTES)), range(times)))
    assert agent.put("kv/busy", b"last")


def put_own_key(cluster, value):
    return int(etcd(cluster, cluster.nodes[0], "kv/put", key=b64("mine"), value=b64(value))["header"]["revision"])


def is_compacted(node, revision):
    return "has been compacted" in http(node, "/v3/kv/range", json.dumps({"key": b64(BUSY), "revision": revision}).encode())[1]


def watch(node, revision, **keys):
    """The responses of a watch from a revision on, after its creation."""
    body = json.dumps({"create_request": {"start_revision": revision, **keys}}).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{node.port}/v3/watch", body, WITHIN_S) as stream:
        stream.readline()
        yield from (json.loads(line)["result"] for line in stream)


def check_history(cluster, node, old):
    assert is_compacted(node, old)
    for keys in {"key": b64(BUSY)}, EVERYTHING:
        assert int(next(watch(node, old, **keys))["compact_revision"]) > old
    assert "has been compacted" in http(node, "/v3/kv/range", json.dumps({"revision": old, **EVERYTHING}).encode())[1]
    (found,) = etcd(cluster, node, "kv/range", revision=old, **AFTER_THE_REGISTRY)["kvs"]
    assert (found["key"], found["value"]) == (b64("mine"), b64("old"))
    changes = (event["kv"] for response in watch(node, old, **AFTER_THE_REGISTRY) for event in response["events"])
    own = (kv["value"] for kv in changes if kv["key"] == b64("mine"))
    assert [next(own), next(own)] == [b64("old"), b64("new")]
    assert [Agent(node.port).call("GET", f"kv/{key}?raw").body for key in ("busy", "quiet")] == [b"last", b"first"]


@pytest.mark.full
@pytest.mark.parametrize("layout", [(), ("--shards", "2")], ids=["root", "shards"])
def test_3000_writes_of_one_key_leave_less_than_5_mib(cluster, layout):
    (agent,) = start_quorate(cluster, 1, layout)
    (node,) = cluster.nodes
    assert agent.put("kv/quiet", b"first") and agent.put("kv/busy", b"first")
    old = put_own_key(cluster, "old")
    rewrite(agent, 3000)
    put_own_key(cluster, "new")

    cluster.until("the space is free", lambda: node.metric("etcd_mvcc_db_total_size_in_bytes") < 5 << 20)
    print("bytes left:", node.metric("etcd_mvcc_db_total_size_in_bytes"))
    check_history(cluster, node, old)

    node.kill()
    node.start()
    await_registry(cluster, [agent])
    check_history(cluster, node, old)

    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(node))
    assert backup.stat().st_size < 5 << 20
    (restored,) = restore(cluster, backup, 1, ("--consul", *layout))
    await_registry(cluster, [Agent(restored.port)])
    check_history(cluster, restored, old)


def test_one_member_with_the_registry_is_enough_and_all_members_agree(cluster):
    first, *_ = nodes = cluster.start(3, NO_ELECTIONS)
    first.stop()
    first.arguments = [*first.arguments, "--consul"]
    first.start()
    await_registry(cluster, [Agent(first.port)])
    old = put_own_key(cluster, "old")
    rewrite(Agent(first.port), 80)

    cluster.until("all members have compacted", lambda: all(is_compacted(node, old) for node in nodes))
    newest = put_own_key(cluster, "new")
    assert len({etcd(cluster, node, "maintenance/hashkv", revision=newest)["hash"] for node in nodes}) == 1


def test_a_mirror_of_all_keys_has_those_around_the_registry(cluster):
    (agent,) = start_quorate(cluster, 1)
    (node,) = cluster.nodes
    assert agent.put("kv/quiet", b"first")
    own = ["/a", "/quorate/registry", "/quorate/registry0", "/z"]
    for key in own:
        etcd(cluster, node, "kv/put", key=b64(key), value=b64("1"))
    command = [cluster.binary, "make-mirror", "--prefix=/", "--dest-prefix=copy/", *at(node), f"127.0.0.1:{node.port}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as mirror:
        try:
            assert any("All keys are copied" in line for line in mirror.stderr)
        finally:
            mirror.kill()
    found = etcd(cluster, node, "kv/range", key=b64("copy/"), range_end=b64("copy0"))["kvs"]
    assert {b64(f"copy{key}") for key in (*own, PREFIX + "kv/quiet")} <= {kv["key"] for kv in found}


@pytest.mark.full
def test_the_compaction_waits_for_a_feed_of_the_registry(cluster):
    (node,) = cluster.start_kafka(1, ("--consul", "--kafka-quota-bytes", "1"))
    agent = Agent(node.port)
    await_registry(cluster, [agent])
    run(cluster, "feed", "create", "--keyspace", "etcd", "--prefix", "", "--topic", "all", *at(node))
    put_own_key(cluster, "fills the quota")
    cluster.until("the topic takes no more", lambda: "NOSPACE" in (node.command("alarm", "list") or ""))
    old = put_own_key(cluster, "old")
    rewrite(agent, 80)

    def applied():
        return int(etcd(cluster, node, "maintenance/status")["raftAppliedIndex"])

    before = applied()
    cluster.until("the leader has tried to compact", lambda: applied() >= before + 3)
    assert not is_compacted(node, old)

    node.stop()
    node.arguments = node.arguments[:-2]
    node.start()
    await_registry(cluster, [agent])
    rewrite(agent, 80)
    newest = put_own_key(cluster, "new")
    cluster.until("the history is compacted", lambda: is_compacted(node, old))

    def has_every_revision():
        records = run(cluster, "topic", "consume", "all", "-b", f"127.0.0.1:{node.kafka_port}").stdout
        delivered = re.findall(r'"revision":(\d+)', records)
        return set(map(int, delivered)) >= set(range(old, newest + 1))

    cluster.until("the feed has every change", has_every_revision)
