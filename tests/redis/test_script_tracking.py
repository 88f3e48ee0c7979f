"""A client that caches the reply to a script is told when a key changes that the script has read without declaring it."""

from __future__ import annotations

from contextlib import closing

from clusters import NO_ELECTIONS, Cluster
from wire import Connection, Push, Status

READ = "for _, key in ipairs(ARGV) do redis.call('get', key) end return 7"


def track(connection: Connection) -> Connection:
    connection.ask("HELLO", 3)
    assert connection.ask("CLIENT", "TRACKING", "ON") == Status("OK")
    return connection


def check_undeclared_keys(reader: Connection, writer: Connection, name: str) -> None:
    keys = [f"{name}{number}" for number in range(8)]
    for requests, reply, read in [
        ([("EVAL_RO", READ, 0, keys[0])], 7, keys[:1]),
        ([("EVAL", READ, 1, "{a}", "{a}" + name)], 7, ["{a}" + name]),
        ([("EVAL", READ, 1, "a", *keys[1:6])], 7, keys[1:6]),
        ([("MULTI",), ("EVAL", READ, 0, *keys[6:]), ("EXEC",)], [7], keys[6:]),
    ]:
        assert reader.pipeline(requests)[-1] == reply
        for key in read:
            writer.ask("SET", key, 1)
            assert reader.read() == Push([b"invalidate", [key.encode()]])


def test_undeclared_keys_are_tracked_through_each_node_as_in_valkey(cluster: Cluster) -> None:
    port = cluster.start_valkey()
    with closing(Connection(port)) as reader, closing(Connection(port)) as writer:
        check_undeclared_keys(track(reader), writer, "valkey")
    nodes = cluster.start_shards(3, 4, NO_ELECTIONS)
    cluster.settle_leaders()
    for node in nodes:
        check_undeclared_keys(track(cluster.connect(node)), cluster.connect(), node.name)


def test_a_change_before_the_reply_and_too_many_keys_are_told_behind_the_reply(cluster: Cluster) -> None:
    cluster.start_shards(1, 1)
    reader = track(cluster.connect())
    assert reader.pipeline([("EVAL", READ, 1, "a", "b"), ("INCR", "b")]) == [7, 1]
    assert reader.read() == Push([b"invalidate", [b"b"]])
    assert reader.ask("EVAL", READ, 0, *(f"{number:01000}" for number in range(300))) == 7
    assert reader.read() == Push([b"invalidate", None])
