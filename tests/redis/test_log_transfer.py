"""An event log stays one in other shards, in RDB files, in Valkey and in backups."""

import subprocess
from contextlib import closing

import pytest
from clusters import FOUR_SHARDS
from nodes import WITHIN_S, ask
from restoring import restore
from wire import Connection, Error, Status

OK = Status("OK")
FIRST = ("a", "NONE", "1", "created", b"\0\xff")


def fill(client, large=0):
    """Returns the reply to the first append. Each large event has 1 MiB, so that a copy takes several parts."""
    assert client.ask("XGROUP", "CREATE", "log", "readers", "$", "MKSTREAM") == OK
    first = client.ask("EVENT.APPEND", "log", *FIRST)
    for number in range(large):
        assert client.ask("EVENT.APPEND", "log", "b", number, number, "large", bytes(1 << 20))[0] == number + 1
    return first


def assert_is_the_log(client, key, first):
    assert "is an event log" in client.ask("XADD", key, "*", "f", "v").text
    assert client.ask("EVENT.APPEND", key, *FIRST) == first
    assert client.ask("EVENT.APPEND", key, "a", 0, "2", "t", "") == Error("WRONGVERSION the stream is at version 1")
    assert client.ask("EVENT.READ", key, "a", 1) == [[*first, b"1", b"created", b"\0\xff"]]
    assert client.ask("XINFO", "GROUPS", key)[0][1] == b"readers"


def run(*words):
    subprocess.run(list(map(str, words)), check=True, timeout=WITHIN_S)


def test_a_log_is_copied_exported_imported_and_restored(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    client, file, backup = cluster.connect(), cluster.directory / "saved.rdb", cluster.directory / "backup"
    first = fill(client, large=5)
    # These keys are in the four quarters of the slots.
    for source, target in zip(["log", "b", "c", "d"], ["b", "c", "d", "a"], strict=True):
        assert client.ask("RENAME", source, target) == OK
    assert_is_the_log(client, "a", first)

    with closing(Connection(cluster.start_valkey(), WITHIN_S)) as valkey:
        assert valkey.ask("RESTORE", "log", 0, client.ask("DUMP", "a")) == OK
        assert client.ask("RESTORE", "back", 0, valkey.ask("DUMP", "log")) == OK
        assert valkey.ask("XTRIM", "log", "MAXLEN", 1) == 5
        assert client.ask("RESTORE", "trimmed", 0, valkey.ask("DUMP", "log")) == OK
    assert_is_the_log(client, "back", first)
    assert "not an event log" in client.ask("EVENT.READ", "trimmed", "a", 1).text
    assert client.ask("DEL", "back", "trimmed") == 2

    run("redis-cli", "-p", node.redis_port, "--rdb", file)
    assert client.ask("FLUSHALL") == OK
    run(cluster.binary, "redis", "import", file, "--to", f"127.0.0.1:{node.redis_port}")
    assert_is_the_log(client, "a", first)

    assert node.command("snapshot", "save", str(backup)) is not None
    (node,) = restore(cluster, backup, 1)
    cluster.until("the restored node serves", lambda: ask(node, "DBSIZE") == 1)
    assert_is_the_log(cluster.connect(node), "a", first)


@pytest.mark.full
def test_events_wait_for_the_end_of_an_upgrade(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(level=10)
    first, *others = cluster.start(3, FOUR_SHARDS)

    def upgrade(node):
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.until("the node serves", lambda: ask(node, "DBSIZE") == 0)

    upgrade(first)
    script = "redis.call('INCR', KEYS[1]) return redis.call('EVENT.APPEND', KEYS[2], 'a', 'NONE', '1', 't', '')"
    for words in (["EVENT.APPEND", "b", "a", "ANY", "1", "t", ""], ["EVAL", script, 2, "a", "b"]):
        assert "all members are upgraded" in ask(first, *words).text
    pipeline = [["SET", "c", 1], ["EVENT.APPEND", "b", "a", "ANY", "1", "t", ""], ["MSETNX", "d", 1, "e", 1], ["GET", "c"]]
    replies = cluster.connect(first).pipeline(pipeline)
    assert replies == [OK, replies[1], 1, b"1"] and "all members are upgraded" in replies[1].text
    # A stream with the mark of a log is exported as a log is. It must not arrive as a plain stream.
    assert ask(first, "XADD", "f", "1-0", "stream", "a", "version", 1, "id", "1", "type", "t", "data", "") == b"1-0"
    assert ask(first, "XSETID", "f", "1-0", "MAXDELETEDID", "0-1163284052") == OK
    payload = ask(first, "DUMP", "f")
    assert "all members are upgraded" in ask(first, "RESTORE", "g", 0, payload).text
    assert ask(first, "DEL", "c", "d", "e", "f", "g") == 4
    for node in others:
        upgrade(node)
    cluster.until("the level has risen", lambda: isinstance(ask(first, "EVAL", script, 2, "a", "b"), list))
    assert ask(first, "GET", "a") == b"1"
    assert ask(first, "RESTORE", "g", 0, payload) == OK and len(ask(first, "EVENT.READ", "g", "a", 1)) == 1
