"""On the first port, keys work together whatever their slots and shards are."""

from __future__ import annotations

import shlex
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from wire import Connection, Error, Status

CROSSSLOT = Error("CROSSSLOT Keys in request don't hash to the same slot")
# The slots of a, b, d and f are 15495, 3300, 11298 and 3168. Of two shards, one has b and f, and the other a and d.
BOTH = "redis.call('incr', ARGV[1]) return redis.pcall('incr', ARGV[2])"


def start(cluster, shards, nodes=1):
    return cluster.start(nodes, environment=lambda _: {"QUORATE_REDIS_SHARDS": str(shards)})


def pipeline(client, commands):
    return client.pipeline([shlex.split(command) for command in commands.split(";")])


@pytest.mark.full
@pytest.mark.parametrize(("shards", "nodes"), [(1, 1), (8, 3)])
def test_other_layouts_answer_as_valkey_does(script, shards, nodes):
    script("compare.py", f"--shards={shards}", f"--nodes={nodes}", "--commands=3000")


def test_scripts_and_transactions_reach_all_shards_from_every_node(cluster):
    for node in start(cluster, 2, nodes=3):
        client = cluster.connect(node)
        for one, other in ("ad", "bf", "ab", "ba"):
            client.ask("FLUSHALL")
            for count, keys in enumerate([[], [one], [one, other]], 1):
                assert client.ask("EVAL", BOTH, len(keys), *keys, one, other) == count
            assert pipeline(client, f'MULTI;INCR {one};EVAL "{BOTH}" 0 {one} {other};EXEC')[-1] == [4, 4]
            assert pipeline(client, f"WATCH {one} {other};MULTI;INCR {one};INCR {other};EXEC")[-1] == [6, 5]
            assert pipeline(client, f"WATCH {one} {other};INCR {other};MULTI;INCR {one};EXEC")[-1] is None
            assert client.ask("MGET", one, other) == [b"6", b"6"]


def test_a_reader_sees_whole_writes_in_the_order_of_their_connection(cluster):
    writer, reader, _ = map(cluster.connect, start(cluster, 2, nodes=3))

    def write():
        for number in range(1, 200):
            assert pipeline(writer, f"MSET a {number} b {number};SET d {number};SET f {number}") == [Status("OK")] * 3

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        while not writing.done():
            a, b, d, f = (int(value or 0) for value in reader.ask("MGET", *"abdf"))
            assert a == b >= d >= f
        writing.result()


def test_open_transactions_and_blocked_clients_outlast_a_split(cluster):
    (node,) = start(cluster, 1)
    client, apart, together, waits_apart, waits_together = (cluster.connect() for _ in range(5))
    pipeline(apart, "WATCH {a}1 {b}1;MULTI;INCR {a}1;INCR {b}1")
    pipeline(together, "WATCH {a}2 {d}2;MULTI;INCR {a}2;INCR {d}2")
    waits_apart.send("BLPOP", "b", "a", 0)
    waits_together.send("BLPOP", "a", "d", 0)
    cluster.until("both clients wait", lambda: b"blocked_clients:2" in client.ask("INFO", "clients"))
    assert node.command("shards", "split", str(node.shards()[0]["id"]), "--at", "8192") is not None
    cluster.until("the shard is split", lambda: len(node.shards()) == 2)
    assert apart.ask("EXEC") == together.ask("EXEC") == [1, 1]
    client.ask("RPUSH", "d", "job")
    assert waits_together.read() == [b"d", b"job"]
    client.ask("RPUSH", "a", "job")
    assert waits_apart.read() == [b"a", b"job"]


def test_the_second_port_keeps_to_one_slot(cluster):
    (node,) = start(cluster, 1)
    with closing(Connection(node.redis_port + 1)) as client:
        for commands in "RENAME a b", "MGET a b", "BLPOP a b 0", "MULTI;INCR a;INCR b;EXEC", "EVAL return 2 a b", "WATCH a;WATCH b":
            assert pipeline(client, commands)[-1] == CROSSSLOT
        assert "same slot" in client.ask("EVAL", BOTH, 1, "a", "a", "b").text
        assert "denied in Cluster mode" in client.ask("SORT", "list", "BY", "weight:*").text


@pytest.mark.parametrize("shards", [1, 8])
def test_commands_on_all_keys_run_at_their_place_as_in_valkey(cluster, shards):
    start(cluster, shards)
    sweep = (
        "local at = '0' repeat local page = redis.call('scan', at, 'match', 'k*', 'count', 7) at = page[1] "
        "for _, key in ipairs(page[2]) do redis.call('del', key) end until at == '0' return redis.call('keys', '*')"
    )
    commands = (
        "MULTI;RANDOMKEY;SET a 1;DBSIZE;RANDOMKEY;RPUSH b x;KEYS a*;SCAN 0 TYPE list;FLUSHDB;SET c 1;KEYS *;EXEC;"
        f'MSET {" ".join(f"k{number} 1" for number in range(100))};EVAL "{sweep}" 0;'
        """WATCH c;EVAL "redis.call('flushall') return redis.call('dbsize')" 0;MULTI;SET d 1;EXEC;"""
        f"MSET {' '.join(f'k{number} 1' for number in range(11_000))};MULTI;KEYS k10999;FLUSHALL;DBSIZE;EXEC"
    )
    with closing(Connection(cluster.start_valkey())) as valkey:
        valkey.ask("FLUSHALL")
        assert pipeline(cluster.connect(), commands) == pipeline(valkey, commands)


def test_a_script_does_not_overtake_a_message_of_its_pipeline(cluster):
    start(cluster, 4)
    listener, client = cluster.connect(), cluster.connect()
    for words in ("HELLO", 3), ("SUBSCRIBE", "news"), ("SSUBSCRIBE", "d"):
        listener.ask(*words)
    script = ("EVAL", "redis.call('publish', 'news', 'second')", 2, "a", "b")
    for _ in range(20):
        client.pipeline([("SPUBLISH", "d", "first"), *(("INCR", key) for key in "abcd"), script])
        assert [listener.read().words[-1] for _ in range(2)] == [b"first", b"second"]
