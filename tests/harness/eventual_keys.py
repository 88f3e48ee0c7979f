"""What the tests of eventual keys share: a declaration, and carts whose contents a test knows."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing, suppress

from clusters import Cluster
from nodes import Node, PatientConnection
from wire import Connection, Error, Reply, Status

OK = Status("OK")


def declare(cluster: Cluster, prefix: str, n: int, r: int, w: int) -> None:
    """Declares a prefix, and waits until all nodes serve it."""
    with closing(PatientConnection(cluster.nodes[0].redis_port)) as connection:
        assert connection.ask("EVENTUAL.DECLARE", prefix, "N", n, "R", r, "W", w) == OK
    for node in cluster.nodes:
        await_replies(cluster, node, [("GET", f"{prefix}?")], [None])


def await_replies(cluster: Cluster, node: Node, reads: Sequence[Sequence[str | bytes | int]], expected: list[Reply]) -> None:
    """Waits until a node gives these replies. A failure shows the last ones."""
    replies: list[Reply] = []

    def are_given() -> bool:
        with suppress(OSError), closing(Connection(node.redis_port)) as connection:
            replies[:] = connection.pipeline(reads)
        return replies == expected

    try:
        cluster.until(f"{node.name} gives the expected replies", are_given)
    finally:
        assert replies == expected


def await_rest(cluster: Cluster, nodes: Sequence[Node]) -> None:
    """Waits until the nodes have no hints, and each has compared its keys with all others since this call."""
    began = time.monotonic()

    def is_at_rest(node: Node) -> bool:
        since = time.monotonic() - began
        # The metrics are a moment old.
        return node.metric("quorate_eventual_repair_age_seconds") < since - 0.5 and node.metric("quorate_eventual_hints ") == 0

    cluster.until("the replicas are compared", lambda: all(map(is_at_rest, nodes)))


class Carts:
    """A key of each type under `cart:`, and one that was deleted."""

    def __init__(self, cluster: Cluster, n: int, r: int, w: int) -> None:
        self.cluster, self.count = cluster, 0
        declare(cluster, "cart:", n, r, w)

    def advance(self, node: Node) -> None:
        """Changes all keys through a node."""
        self.count += 1
        writes: list[Sequence[str | int]] = [
            ("SET", "cart:name", self.count),
            ("INCR", "cart:visits"),
            ("SADD", "cart:seen", self.count),
            ("HINCRBY", "cart:lines", "tea", 2),
            ("SET", "cart:gone", "v"),
            ("DEL", "cart:gone"),
        ]
        with closing(Connection(node.redis_port)) as connection:
            replies = connection.pipeline(writes)
        assert not any(isinstance(reply, Error) for reply in replies), replies

    def check(self, node: Node) -> None:
        """Waits until a node shows all changes."""
        reads = [("MGET", "cart:name", "cart:visits", "cart:gone"), ("SCARD", "cart:seen"), ("HGET", "cart:lines", "tea")]
        count = b"%d" % self.count
        await_replies(self.cluster, node, reads, [[count, count, None], self.count, b"%d" % (2 * self.count)])
