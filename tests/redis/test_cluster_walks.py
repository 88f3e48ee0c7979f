"""`SCAN` and `FLUSHALL` of a cluster client skip no shard whose leadership moves to a node that the client has already asked."""

from __future__ import annotations

from contextlib import closing

import pytest
from clusters import NO_ELECTIONS, Cluster
from nodes import Node
from wire import Connection, Reply, Status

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


@pytest.mark.parametrize("cause", ["drain", "restart"])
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
        assert last.command("shards", "placement", "--replicas", "2") is not None
        assert last.command("shards", "drain", last.name) is not None
    else:
        last.stop()
        cluster.until("the others lead all shards", lambda: sum(map(led_keys, others)) == len(KEYS))
        last.start()
        cluster.await_ready(last)
    cluster.until("the last node leads nothing", lambda: ask_second_port(last, "DBSIZE") == 0)
    assert owed <= scan(last)
    cluster.until("a flush succeeds", lambda: ask_second_port(last, "FLUSHALL") == Status("OK"))
    assert client.ask("DBSIZE") == 0
