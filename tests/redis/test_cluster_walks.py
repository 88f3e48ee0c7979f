"""A cluster client's commands on all keys skip no shard whose leadership moves to a node that the client has already asked."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS, Cluster
from eventual_keys import declare
from nodes import Node
from wire import Connection, Error, Reply, Status

KEYS = {f"key{number}".encode() for number in range(200)}


def ask_second_port(node: Node, *words: str | bytes | int) -> Reply:
    with closing(Connection(node.redis_port + 1)) as connection:
        return connection.ask(*words)


def scan(node: Node) -> set[bytes]:
    found, cursor = set(), None
    while cursor != b"0":
        cursor, keys = ask_second_port(node, "SCAN", cursor or 0, "COUNT", 50)
        found.update(keys)
    return found


def led_keys(node: Node) -> int:
    count = ask_second_port(node, "DBSIZE")
    return count if isinstance(count, int) else 0


def await_leading_nothing(cluster: Cluster, node: Node, owed: set[bytes]) -> None:
    """Also checks that the node lists and counts the keys `owed` until two seconds after it has last redirected none of them."""
    led_at = 0.0

    def has_given_all_away() -> bool:
        nonlocal led_at
        began = time.monotonic()
        with closing(Connection(node.redis_port + 1)) as connection:
            *values, keys, count = connection.pipeline([*(("GET", key) for key in owed), ("KEYS", "*"), ("DBSIZE",)])
        if all(value == b"1" for value in values):
            led_at = began
        if time.monotonic() < led_at + 2 and isinstance(keys, list) and isinstance(count, int):
            assert owed <= set(keys) and len(owed) <= count
        return count == 0

    cluster.until("the node leads nothing", has_given_all_away)


@pytest.mark.parametrize("cause", [pytest.param("drain", marks=pytest.mark.full), "restart"])
def test_the_last_node_covers_the_shards_that_it_has_just_given_away(cluster: Cluster, cause: str) -> None:
    *others, last = nodes = cluster.start_shards(3, 6, NO_ELECTIONS)
    cluster.until("the balancer has chosen each node", lambda: len({it["preferred_leader"] for it in last.shards()} - {0}) == 3)
    cluster.settle_leaders()
    client = cluster.connect()
    assert client.ask("MSET", *(word for key in KEYS for word in (key, 1))) == Status("OK")
    # The sum alone is right too while the cluster ports still go by the leaders from before the balancer's moves.
    cluster.until("the nodes share the keys", lambda: all(counts := list(map(led_keys, nodes))) and sum(counts) == len(KEYS))
    owed = (KEYS - scan(others[0]) - scan(others[1])) | set(ask_second_port(last, "KEYS", "*"))
    assert owed

    if cause == "drain":
        with ThreadPoolExecutor(1) as pool:
            watching = pool.submit(await_leading_nothing, cluster, last, owed)
            assert last.command("shards", "placement", "--replicas", "2") is not None
            assert last.command("shards", "drain", last.name) is not None
            watching.result()
    else:
        last.stop()
        cluster.until("the others lead all shards", lambda: sum(map(led_keys, others)) == len(KEYS))
        last.start()
        cluster.await_ready(last)
    cluster.until("the last node leads nothing", lambda: ask_second_port(last, "DBSIZE") == 0)
    assert owed <= scan(last)
    cluster.until("a flush succeeds", lambda: ask_second_port(last, "FLUSHALL") == Status("OK"))
    assert client.ask("DBSIZE") == 0


def test_clusterscan_finds_each_key_once_on_both_ports(cluster: Cluster) -> None:
    (node,) = cluster.start(1, FOUR_SHARDS)
    client, tagged = cluster.connect(), {b"{x}1", b"{x}2", b"cart:{x}"}
    declare(cluster, "cart:", 1, 1, 1)
    client.pipeline([("SET", key, 1) for key in KEYS] + [("SADD", key, 1) for key in tagged])

    def found(*options: str | int) -> list[bytes]:
        keys, cursor = [], None
        while cursor != b"0":
            page = client.ask("CLUSTERSCAN", cursor or 0, *options)
            assert ask_second_port(node, "CLUSTERSCAN", cursor or 0, *options) == page
            if cursor and page[1] and not page[1][0].startswith(b"cart:"):
                assert client.ask("CLUSTER", "KEYSLOT", cursor) <= client.ask("CLUSTER", "KEYSLOT", page[1][0])
            cursor, keys = page[0], keys + page[1]
        return sorted(keys)

    slot = client.ask("CLUSTER", "KEYSLOT", "x")
    assert found("COUNT", 30) == sorted(KEYS | tagged)
    assert found("SLOT", slot, "COUNT", 1) == found("TYPE", "set", "COUNT", 99) == sorted(tagged)
    assert found("MATCH", "{x}*") == [b"{x}1", b"{x}2"] and found("MATCH", "{x}*", "SLOT", 1) == []
    assert found("MATCH", "key7") == [b"key7"] and len(found("MATCH", "key1?", "COUNT", 99)) == 10
    # A cursor of another server begins at its slot.
    assert sorted(client.ask("CLUSTERSCAN", "other-{x}-99", "SLOT", slot)[1]) == [b"{x}1", b"{x}2"]
    # The texts are those of Valkey in cluster mode.
    for words, text in {
        "1": "Invalid cursor",
        "0-{a}-x": "Invalid cursor",
        f"q-{{a}}-{2**63}": "Invalid cursor",
        "0-{a}-0 SLOT 1": "Cursor slot mismatch with SLOT argument",
        "0 SLOT 16384": "Invalid or out of range slot",
        "0 SLOT 1 SLOT 2": "SLOT option can only be specified once",
        "0 SLOT": "syntax error",
        "0 COUNT 0": "syntax error",
        "0 TYPE foo": "unknown type name 'foo'",
    }.items():
        assert client.ask("CLUSTERSCAN", *words.split()) == Error(f"ERR {text}")
