"""Keys, fields and members of more than 32 KiB."""

from __future__ import annotations

import subprocess
from contextlib import closing

import pytest
from clusters import FOUR_SHARDS
from migration import assert_same, contents
from nodes import WITHIN_S, ask, await_leaders
from restoring import at, redis, restore, run
from test_moving_in import SKIP, command, following, send
from test_rdb_files import FAR_MS, download, loaded
from wire import Connection, encode

KEY = b"k" * 50_000


@pytest.mark.full
def test_long_names_answer_as_valkey_does(script):
    script("compare.py", "--family=long_names", "--shards=4", "--commands=1000")


def test_a_long_key_reaches_listeners_caches_and_blocked_clients(cluster):
    cluster.start(1, FOUR_SHARDS)
    writer, listener, cache, blocked = (cluster.connect() for _ in range(4))
    writer.ask("CONFIG", "SET", "notify-keyspace-events", "Ex")
    listener.ask("SUBSCRIBE", "__keyevent@0__:expired")
    cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", KEY)])
    writer.ask("SET", KEY, 1, "PX", 1)
    assert listener.read()[2] == KEY
    assert repr(KEY) in repr(cache.read())

    blocked.socket.sendall(encode("BZPOPMIN", KEY, 0))
    cluster.until("the client is blocked", lambda: b"blocked_clients:1" in writer.ask("INFO", "clients"))
    writer.ask("ZADD", KEY, 1, KEY)
    assert blocked.read() == [KEY, KEY, b"1"]


def writes(length: int, turn: int) -> list[tuple]:
    """Each type with long names that differ only at their ends. The keys a, b, c and d are in the four quarters of the slots."""
    one, two, three = (b"n" * length + b"%d%d" % (number, turn) for number in (3, 1, 2))
    string, fields, members, jobs, stream = (b"{%s}%s" % (tag, one) for tag in (b"a", b"b", b"c", b"d", b"e"))
    return [
        ("SET", string, turn, "PXAT", FAR_MS),
        ("HSET", fields, one, 1, two, 2, three, 3),
        ("HPEXPIREAT", fields, FAR_MS, "FIELDS", 1, two),
        ("HDEL", fields, three),
        ("SADD", members, one, two, "short"),
        ("ZADD", "a", 0, one, 0, two, 0, three, 0, b"n" * 48),
        ("ZREMRANGEBYRANK", "a", 2, 2),
        ("ZUNIONSTORE", jobs, 2, "a", members),
        ("COPY", fields, "b", "REPLACE"),
        ("SMOVE", members, "c", two),
        ("XADD", stream, 1, "field", 1),
        ("XGROUP", "CREATE", stream, one, 0),
        ("XGROUP", "CREATECONSUMER", stream, one, two),
    ]


def assert_alike(ours, theirs):
    # The values are too long for pytest to explain a difference.
    assert_same(contents(ours), contents(theirs))
    is_in_order = ours.ask("ZRANGE", "a", 0, -1) == theirs.ask("ZRANGE", "a", 0, -1)
    assert is_in_order


@pytest.mark.parametrize("length", [40_000, pytest.param(2 << 20, marks=pytest.mark.full)])
def test_long_names_outlast_splits_failovers_files_and_backups(cluster, length):
    first, second, third = cluster.start_shards(3, 2)
    theirs = cluster.cleanup.enter_context(closing(Connection(cluster.start_valkey(), WITHIN_S)))
    theirs.ask("FLUSHALL")

    def write(node, turn):
        ours = redis(cluster, node)
        for words in writes(length, turn):
            assert ours.ask(*words) == theirs.ask(*words), words[0]
        assert_alike(ours, theirs)

    write(first, 0)
    third.kill()
    shard = first.shards()[0]["id"]
    cluster.until("a shard is split", lambda: first.command("shards", "split", str(shard), "--at", "4096") or len(first.shards()) == 3)
    await_leaders([first, second], 3)
    write(second, 1)
    third.start()
    cluster.await_ready(third)
    first.kill()
    await_leaders([second, third], 3)
    write(third, 2)

    with loaded(cluster, download(cluster, third)) as valkey:
        assert_alike(valkey, theirs)
    run(cluster, "snapshot", "save", cluster.directory / "backup", *at(third))
    [restored] = restore(cluster, cluster.directory / "backup", 1)
    write(restored, 3)


def start_below_level_21(cluster, release_below, is_upgraded=True):
    """A node of the last release, or one of this version that holds its level."""
    newer, cluster.binary = cluster.binary, release_below(level=21)
    [node] = cluster.start(1, FOUR_SHARDS)
    cluster.binary = newer
    if is_upgraded:
        assert node.stop() == 0
        node.program, node.arguments = newer, [*FOUR_SHARDS, "--hold-feature-level"]
        node.start()
        cluster.until("it serves", lambda: ask(node, "DBSIZE") == 0)
    return cluster.connect()


def test_a_pattern_of_sort_finds_no_long_key_before_the_upgrade(cluster, release_below):
    client, words = start_below_level_21(cluster, release_below), ("SORT", "a", "BY", "nosort", "GET", "*")
    client.pipeline([("RPUSH", "a", KEY, "b"), ("SET", "b", 1)])
    assert client.ask(*words) == client.ask("EVAL", "return redis.call(unpack(ARGV))", 0, *words) == [None, b"1"]
    assert "finished its upgrade" in client.ask("MGET", "a", "b", KEY).text


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_import_and_follow_find_long_names_before_the_upgrade(cluster, release_below, is_upgraded):
    ours, port = start_below_level_21(cluster, release_below, is_upgraded), cluster.start_valkey()
    with closing(Connection(port)) as source:
        send(source, [("FLUSHALL",), ("SET", KEY, 1), ("SADD", "odd", KEY), ("SET", "fine", 1), ("SAVE",)])
        words = command(cluster, "import", str(cluster.directory / "dump.rdb"))
        done = subprocess.run(words, capture_output=True, text=True, check=False)
        assert done.returncode == 1 and "2 keys can't be imported" in done.stderr and ours.ask("DBSIZE") == 0, done.stderr
        done = subprocess.run([*words, SKIP], capture_output=True, text=True, check=True)
        assert done.stdout.count("skipped: key") == 2 and ours.ask("KEYS", "*") == [b"fine"]

        ours.ask("FLUSHALL")
        with following(cluster, port, SKIP) as ended:
            send(source, [("INCR", KEY), ("SET", KEY + b"2", 1), ("DEL", KEY), ("SADD", "later", KEY), ("INCR", "fine")])
    assert ended[0] == 0 and ended[1].count("missing: key") == 3, ended[1]
    assert contents(ours) == {b"fine": (-1, b"2")}


def test_follow_skips_a_key_that_is_longer_than_the_node_allows(cluster):
    cluster.start(1, ("--redis", "--redis-max-value-bytes", "1MiB"))
    port = cluster.start_valkey()
    with closing(Connection(port)) as source:
        source.ask("FLUSHALL")
        with following(cluster, port, SKIP) as ended:
            send(source, [("SET", KEY * 30, 1), ("SET", "fine", 1)])
    assert ended[0] == 0 and ended[1].count("missing: key") == 1, ended[1]
    assert cluster.connect().ask("KEYS", "*") == [b"fine"]
