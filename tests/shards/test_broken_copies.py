"""The copy of a replica goes on from where it has broken off."""

import os
import signal
from base64 import b64decode

import pytest
from nodes import PatientConnection
from restoring import b64, etcd, ranges
from wire import Status

MIB = 1 << 20
DATA_MIB = 32
# A receiver keeps its pieces across a restart in steps of at most 16 MiB.
BROKEN_AT_MIB = 22
SENT = "quorate_repair_bytes_total"


class RedisKeys:
    arguments = ("--redis",)

    @staticmethod
    def shards(node):
        return node.shards()

    @staticmethod
    def write(_, node, values):
        client = PatientConnection(node.redis_port)
        assert all(client.ask("SET", key, value) == Status("OK") for key, value in values.items())

    @staticmethod
    def read(_, node, keys):
        client = PatientConnection(node.redis_port)
        return {key: client.ask("GET", key).decode() for key in keys}


class EtcdKeys:
    arguments = ("--shards", "1")

    @staticmethod
    def shards(node):
        return ranges(node)

    @staticmethod
    def write(cluster, node, values):
        for key, value in values.items():
            etcd(cluster, node, "kv/put", key=b64(key), value=b64(value))

    @staticmethod
    def read(cluster, node, keys):
        found = {key: etcd(cluster, node, "kv/range", key=b64(key))["kvs"][0]["value"] for key in keys}
        return {key: b64decode(value).decode() for key, value in found.items()}


def set_placement(cluster, *words):
    cluster.until(f"{words[0]} is set", lambda: cluster.nodes[0].command("shards", "placement", *words) is not None)


def random_text():
    return os.urandom(MIB // 16).hex()


@pytest.mark.parametrize(
    ("keyspace", "victim"),
    [
        (RedisKeys, "receiver"),
        pytest.param(RedisKeys, "sender", marks=pytest.mark.full),
        pytest.param(EtcdKeys, "receiver", marks=pytest.mark.full),
        pytest.param(EtcdKeys, "sender", marks=pytest.mark.full),
    ],
)
def test_a_copy_that_a_crash_has_broken_sends_only_the_rest_and_the_changes(cluster, keyspace, victim):
    first, *_ = cluster.start(3, keyspace.arguments)
    set_placement(cluster, "--replicas", "1")
    cluster.until("the cluster has settled", lambda: first.command("shards", "wait", "--within", "10s") is not None)
    (shard,) = keyspace.shards(first)
    sender, receiver, witness = sorted(cluster.nodes, key=lambda node: node.member_id() not in shard["members"])
    moved = [([receiver.member_id()], False)]
    values = {f"key:{number}": random_text() for number in range(8 * DATA_MIB)}
    keyspace.write(cluster, sender, values)
    set_placement(cluster, "--move-mib-per-second", "3")

    def sent_mib(since):
        return (sender.metric(SENT) - since) / MIB

    before, words = sender.metric(SENT), ("shards", "move", str(shard["id"]), "--from", sender.name, "--to", receiver.name)
    cluster.until("the move has begun", lambda: witness.command(*words) is not None or keyspace.shards(witness)[0]["is_pinned"])
    cluster.until("most of the copy is sent", lambda: sent_mib(before) >= BROKEN_AT_MIB)
    # The receiver has old values of these keys, and the next snapshot must replace them.
    changes = {key: random_text() for key in list(values)[:: 8 * 4]}
    receiver.process.send_signal(signal.SIGSTOP)
    keyspace.write(cluster, sender, changes)
    first_mib = sent_mib(before)
    crashed = sender if victim == "sender" else receiver
    crashed.kill()
    before = 0 if crashed is sender else sender.metric(SENT)
    crashed.start()
    receiver.process.send_signal(signal.SIGCONT)
    cluster.await_ready(sender)

    cluster.until("the move is complete", lambda: [(it["members"], it["is_moving"]) for it in keyspace.shards(witness)] == moved)
    print(f"{first_mib:.1f} MiB before the crash, and {sent_mib(before):.1f} MiB after it")
    assert sent_mib(before) < DATA_MIB * 3 / 4
    assert keyspace.read(cluster, receiver, values) == values | changes
