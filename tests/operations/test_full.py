"""A quota or a full disk gives a clear error, and deleting data ends it."""

import json
import random
from contextlib import closing, suppress

import pytest
from clusters import FOUR_SHARDS, http
from disks import data_directory, free_space_as_documented, in_loops, leave_free, on_a_small_disk
from kafka_connection import Connection
from kafka_protocol import batch
from nodes import WITHIN_S
from restoring import b64
from tracked_orders import DONE, QUEUE, Orders, fields
from wire import Error, Status

VALUE_BYTES = 100_000
QUOTA_BYTES = 2_000_000
OK = Status("OK")
# Two files of each of the two logs, the reserve, and about 9 MiB of data.
DISK_MIB = 226


def write_until_refused(cluster, connection):
    """Returns the error, and the keys that were written."""
    keys, replies = [], [OK]

    def is_refused():
        for _ in range(5):
            key = f"cache:{len(keys)}"
            replies.append(connection.ask("SET", key, random.randbytes(VALUE_BYTES)))
            if replies[-1] != OK:
                return True
            keys.append(key)
        return False

    cluster.until("a write is refused", is_refused)
    return replies[-1].text, keys


def check_that_only_growth_is_refused(connection, keys, refusal):
    others = [f"other:{number}" for number in range(8)]
    for command in [
        ("MSET", *(word for key in others for word in (key, "v"))),
        ("EVAL", "return redis.call('SET', KEYS[1], 'v')", 1, "other:0"),
        ("LPUSH", "other:0", "v"),
        ("TASK.ADD", "other:0", "id", "v"),
        ("EVENT.APPEND", "other:0", "stream", "ANY", "id", "type", "v"),
    ]:
        reply = connection.ask(*command)
        assert isinstance(reply, Error) and reply.text.startswith(refusal), (command, reply)
    assert connection.ask("EXISTS", *others) == 0
    # One pipeline, within a shard and across shards. It frees nothing, so that the state lasts.
    commands = [("SET", "{a}new", "v"), ("DEL", "{a}small"), ("SET", "{b}new", "v"), ("DEL", "{b}small"), ("STRLEN", keys[0])]
    replies = [reply.text[: len(refusal)] if isinstance(reply, Error) else reply for reply in connection.pipeline(commands)]
    assert replies == [refusal, 1, refusal, 1, VALUE_BYTES]


def test_the_redis_quota_of_one_member_stops_only_redis_writes_until_keys_are_deleted(cluster):
    quota = {"QUORATE_REDIS_QUOTA_BYTES": str(QUOTA_BYTES)}
    first, second, third = cluster.start(3, (*FOUR_SHARDS, "--event-loops", "2"), lambda index: quota if index == 2 else {})
    connection = cluster.connect(first)
    assert connection.ask("MSET", "{a}small", "v", "{b}small", "v") == OK
    orders = Orders(cluster)
    orders.place(first)
    error, keys = write_until_refused(cluster, connection)
    refusal = "OOM the keyspace has reached its quota"
    assert error.startswith(refusal)
    assert len(keys) * VALUE_BYTES > QUOTA_BYTES * 0.8
    assert second.command("alarm", "list") == f"memberID:{third.member_id()} alarm:NOSPACE \n"
    assert third.metric("quorate_keyspace_size_bytes") > third.metric("quorate_keyspace_quota_bytes") == QUOTA_BYTES

    def is_refused_by_all_shards():
        return all(isinstance(connection.ask("SET", f"probe:{number}", "v"), Error) for number in range(32))

    cluster.until("all leaders know of the alarm", is_refused_by_all_shards)
    check_that_only_growth_is_refused(connection, keys, refusal)
    # Workers must be able to empty their queue.
    claim = fields(connection.ask("TASK.CLAIM", QUEUE, 10**6))
    assert connection.ask("TASK.DONE", QUEUE, claim["id"], claim["token"]) == DONE
    assert third.command("put", "etcd key", "v") is not None
    assert http(third, "/health")[0] == 200

    assert connection.ask("DEL", *keys[10:]) == len(keys) - 10
    cluster.until("the alarm ends by itself", lambda: second.command("alarm", "list") == "")
    cluster.until("writes are accepted", lambda: connection.ask("SET", "again", "v") == OK)


@pytest.mark.parametrize("has_feed", [False, True])
def test_the_runbook_for_a_full_disk(cluster, has_feed):
    on_a_small_disk(cluster, DISK_MIB)
    (node,) = (cluster.start_kafka if has_feed else cluster.start)(1, FOUR_SHARDS)
    if has_feed:
        assert node.command("feed", "create", "--keyspace", "etcd", "--prefix", "old/", "--topic", "changes") is not None
    cluster.until("both logs have their next file", lambda: len(in_loops(data_directory(node), "log/next*")) == 2)
    connection = cluster.connect()
    assert connection.ask("MSET", "{a}small", "v", "{b}small", "v", "kept", "v") == OK
    assert node.command("put", "old/key", "v") and node.command("put", "kept", "v")
    error, keys = write_until_refused(cluster, connection)
    refusal = "MISCONF the disk is full"
    assert error.startswith(refusal)
    cluster.until("the alarm is raised", lambda: "NOSPACE" in node.command("alarm", "list"))
    check_that_only_growth_is_refused(connection, keys, refusal)
    # Puts go on until half of the reserve is left, at the latest.
    other = leave_free(node, DISK_MIB // 8 - 2)
    put = json.dumps({"key": b64("kept")}).encode()
    cluster.until("puts are refused", lambda: "database space exceeded" in http(node, "/v3/kv/put", put)[1])
    assert node.command("put", "new", "v") is None
    other.unlink()

    free_space_as_documented(cluster, node)

    assert node.command("alarm", "list") == ""
    assert connection.ask("KEYS", "*") == [b"kept"]
    assert node.command("get", "", "--prefix", "--keys-only").split() == ["kept"]
    for key in keys[: len(keys) // 2]:
        assert connection.ask("SET", key, random.randbytes(VALUE_BYTES)) == OK


@pytest.mark.full
def test_a_trim_and_a_deleted_topic_free_a_disk_without_any_room(cluster):
    on_a_small_disk(cluster, DISK_MIB)
    (node,) = cluster.start_kafka()
    data, records = data_directory(node) / "loop-1", batch(random.randbytes(VALUE_BYTES))

    def stored():
        with suppress(FileNotFoundError):
            return sum(file.stat().st_size for file in data.glob("partitions/*/*.log")) // VALUE_BYTES
        return None

    def use_up_the_disk():
        with suppress(OSError), (data / "other").open("ab", buffering=0) as other:
            while True:
                other.write(bytes(1 << 20))

    with closing(Connection(node.kafka_port)) as broker:
        for topic in ("trimmed", "deleted"):
            broker.create_topic(topic)
            assert [broker.produce(topic, records)["ErrorCode"] for _ in range(5)] == [0] * 5
        cluster.until("the records are in files", lambda: stored() == 10)
        use_up_the_disk()
        trimmed = [{"Name": "trimmed", "Partitions": [{"PartitionIndex": 0, "Offset": 5}]}]
        broker.ask("DeleteRecords", 2, Topics=trimmed, TimeoutMs=WITHIN_S * 1000)
        cluster.until("the trimmed segment is deleted", lambda: stored() == 5)
        use_up_the_disk()
        broker.ask("DeleteTopics", 5, TopicNames=["deleted"], TimeoutMs=WITHIN_S * 1000)
        cluster.until("one partition has a folder", lambda: sum(it.is_dir() for it in (data / "partitions").iterdir()) == 1)
