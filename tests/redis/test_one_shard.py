"""On the first port, the keys of one shard work together whatever their slots are."""

from __future__ import annotations

import importlib
import re
import shlex
from contextlib import closing
from pathlib import Path

from compare import Comparison
from wire import Connection, Error, encode

CROSSSLOT = Error("CROSSSLOT Keys in request don't hash to the same slot")
# The slots of a, b, d and f are 15495, 3300, 11298 and 3168. Of two shards, one has b and f, and the other a and d.
BOTH = "redis.call('incr', ARGV[1]) return redis.pcall('incr', ARGV[2])"


def start(cluster, shards, nodes=1):
    return cluster.start(nodes, environment=lambda _: {"QUORATE_REDIS_SHARDS": str(shards)})


def pipeline(client, commands):
    requests = [encode(*shlex.split(command)) for command in commands.split(";")]
    client.socket.sendall(b"".join(requests))
    return [client.read() for _ in requests]


class WithoutTags(Comparison):
    def ask(self, connection, words):
        return super().ask(connection, [re.sub(r"\{(tag|[a-z])\}", r"<\1>", word) if " " not in word else word for word in words])


def test_one_shard_answers_as_valkey_does_without_hash_tags(cluster):
    (node,) = start(cluster, 1)
    names = ["bitmap", "cardinality", "field_expiry", "geo", "sort", "stream"]
    families = [importlib.import_module(f"families.{name}") for name in names]
    comparison = WithoutTags(cluster.start_valkey(), node.redis_port, families)
    comparison.run_cases(Path(__file__).with_name("cases.txt").read_text())
    for family in families:
        comparison.run_cases(family.CASES)
    comparison.run_random(1, 3000, 0.3)
    assert comparison.report() == 0
    assert not [why for why in comparison.meant if "shard" in why]


def test_scripts_and_transactions_reach_their_whole_shard_from_every_node(cluster):
    for node in start(cluster, 2, nodes=3):
        client = cluster.connect(node)
        for one, other, foreign in ("adb", "bfa"):
            client.ask("FLUSHALL")
            for count, keys in enumerate([[], [one], [one, other]], 1):
                assert client.ask("EVAL", BOTH, len(keys), *keys, one, other) == count
                assert client.ask("EVAL", BOTH, len(keys), *keys, one, foreign) == CROSSSLOT
            assert pipeline(client, f'MULTI;INCR {other};EVAL "{BOTH}" 0 {one} {foreign};EXEC')[-1] == CROSSSLOT
            assert pipeline(client, f"WATCH {one} {other};MULTI;INCR {one};INCR {other};EXEC")[-1] == [4, 4]
            assert pipeline(client, f"WATCH {one} {other};INCR {other};MULTI;INCR {one};EXEC")[-1] is None
            assert client.ask("MGET", one, other, foreign) == [b"4", b"5", None]


def test_a_split_refuses_what_it_separates_and_keeps_the_rest(cluster):
    (node,) = start(cluster, 1)
    client, apart, together, waits_apart, waits_together = (cluster.connect() for _ in range(5))
    pipeline(apart, "MULTI;INCR {a}1;INCR {b}1")
    pipeline(together, "WATCH {a}2 {d}2;MULTI;INCR {a}2;INCR {d}2")
    waits_apart.send("BLPOP", "b", "a", 0)
    waits_together.send("BLPOP", "a", "d", 0)
    cluster.until("both clients wait", lambda: b"blocked_clients:2" in client.ask("INFO", "clients"))
    assert node.command("shards", "split", str(node.shards()[0]["id"]), "--at", "8192") is not None
    cluster.until("the shard is split", lambda: len(node.shards()) == 2)
    assert apart.ask("EXEC") == waits_apart.read() == CROSSSLOT
    assert client.ask("DBSIZE") == 0
    assert together.ask("EXEC") == [1, 1]
    client.ask("RPUSH", "d", "job")
    assert waits_together.read() == [b"d", b"job"]


def test_the_second_port_keeps_to_one_slot(cluster):
    (node,) = start(cluster, 1)
    with closing(Connection(node.redis_port + 1)) as client:
        for commands in "RENAME a b", "MGET a b", "BLPOP a b 0", "MULTI;INCR a;INCR b;EXEC", "EVAL return 2 a b", "WATCH a;WATCH b":
            assert pipeline(client, commands)[-1] == CROSSSLOT
        assert "same slot" in client.ask("EVAL", BOTH, 1, "a", "a", "b").text
        assert "denied in Cluster mode" in client.ask("SORT", "list", "BY", "weight:*").text


def test_commands_on_all_keys_run_at_their_place_as_in_valkey(cluster):
    start(cluster, 1)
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


def test_commands_on_all_keys_never_take_one_shard_for_the_keyspace(cluster):
    start(cluster, 2)
    client = cluster.connect()
    client.ask("MSET", "a", 1, "b", 1)
    for commands in "MULTI;INCR a;FLUSHDB;EXEC", "EVAL \"redis.call('incr', 'b') redis.pcall('keys', '*')\" 0":
        assert pipeline(client, commands)[-1] == CROSSSLOT
    assert pipeline(client, "MULTI;DBSIZE;EXEC;MGET a b")[-2:] == [[2], [b"1", b"1"]]
