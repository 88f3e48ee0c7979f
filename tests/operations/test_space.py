"""The space of deleted data comes back in every keyspace."""

import base64
import json
import random

import pytest
from clusters import FOUR_SHARDS, http
from eventual_keys import declare
from half_broken import SlowDisks
from wire import Status

VALUE_BYTES = 100_000
LONG_VALUES = 60
LONG_BYTES = LONG_VALUES * VALUE_BYTES
SHORT_VALUES = 1000


def b64(data):
    return base64.b64encode(data).decode()


def etcd(node, path, **request):
    status, body = http(node, f"/v3/{path}", json.dumps(request).encode())
    assert status == 200, body
    return json.loads(body)


def table_bytes(cluster, node):
    """What the engines' files occupy. Files come and go meanwhile."""
    try:
        return sum(table.stat().st_size for table in (cluster.directory / node.name).glob("**/tables/*"))
    except FileNotFoundError:
        return table_bytes(cluster, node)


class RedisKeys:
    def __init__(self, cluster, environment=lambda _: {}):
        (self.node,) = cluster.start(1, (*FOUR_SHARDS, "--event-loops", "2"), environment)
        self.connection = cluster.connect()

    def write(self, pairs):
        for first in range(0, len(pairs), 10):
            assert self.connection.pipeline([("SET", *pair) for pair in pairs[first : first + 10]]) == [Status("OK")] * 10

    def delete(self, keys):
        assert self.connection.ask("DEL", *keys) == len(keys)


class TaskQueues(RedisKeys):
    def write(self, pairs):
        assert self.connection.pipeline([("TASK.ADD", key, "id", value) for key, value in pairs]) == [1] * len(pairs)


class EventLogs(RedisKeys):
    def write(self, pairs):
        appends = [("EVENT.APPEND", key, "stream", "NONE", "id", "type", value) for key, value in pairs]
        assert [version for version, _ in self.connection.pipeline(appends)] == [1] * len(pairs)


class EventualKeys(RedisKeys):
    def __init__(self, cluster):
        super().__init__(cluster)
        declare(cluster, "long", 1, 1, 1)
        declare(cluster, "short", 1, 1, 1)


class EtcdKeys:
    arguments = ()

    def __init__(self, cluster):
        (self.node,) = cluster.start(1, self.arguments)
        if self.arguments:
            cluster.until("the keys have shards", lambda: self.node.metric("quorate_etcd_shards ") == 2)

    def write(self, pairs):
        for first in range(0, len(pairs), 10):
            puts = [{"request_put": {"key": b64(key), "value": b64(value)}} for key, value in pairs[first : first + 10]]
            etcd(self.node, "kv/txn", success=puts)

    def delete(self, keys):
        deletions = [{"request_delete_range": {"key": b64(key)}} for key in keys]
        etcd(self.node, "kv/compaction", revision=etcd(self.node, "kv/txn", success=deletions)["header"]["revision"])


class ShardedEtcdKeys(EtcdKeys):
    arguments = ("--shards", "2")


def long_keys(count):
    return [b"long %d" % number for number in range(count)]


def fill(cluster, keys):
    """Writes a few long values and many short ones to the files."""
    keys.write([(b"short %d" % number, b"v") for number in range(SHORT_VALUES)])
    keys.write([(key, random.randbytes(VALUE_BYTES)) for key in long_keys(LONG_VALUES)])
    assert keys.node.command("defrag") is not None
    assert table_bytes(cluster, keys.node) > LONG_BYTES


@pytest.mark.parametrize(
    "keyspace",
    [RedisKeys, EtcdKeys, ShardedEtcdKeys, *(pytest.param(it, marks=pytest.mark.full) for it in (TaskQueues, EventLogs, EventualKeys))],
)
def test_space_comes_back_with_defrag_and_by_itself(cluster, keyspace):
    keys = keyspace(cluster)
    fill(cluster, keys)
    # Too little for the node to act by itself.
    keys.delete(long_keys(4))
    assert "Finished" in keys.node.command("defrag")
    assert table_bytes(cluster, keys.node) < LONG_BYTES - 2 * VALUE_BYTES
    keys.delete(long_keys(LONG_VALUES)[4:])
    cluster.until("the space is back", lambda: table_bytes(cluster, keys.node) < LONG_BYTES / 4)


def test_defrag_waits_until_flushed_redis_keys_are_removed(cluster, tmp_path):
    disks = SlowDisks(tmp_path)
    keys = RedisKeys(cluster, disks.environment)
    fill(cluster, keys)
    # So most shards apply the flush well after its reply.
    with disks.slow(keys.node, 0.2, "/log/"):
        assert keys.connection.ask("FLUSHALL") == Status("OK")
        etcd(keys.node, "maintenance/defragment")
    assert table_bytes(cluster, keys.node) < VALUE_BYTES
