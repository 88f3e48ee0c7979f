"""Tasks and events that know what the cluster has acknowledged. Tests of operations use them beside their other data."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from typing import Any

from clusters import Cluster
from nodes import Node, wait_until
from servers import ServerError
from wire import Connection

# With `clusters.FOUR_SHARDS`, each of these keys is in another shard.
QUEUE, LOG, PLACED = KEYS = ("{a}tasks", "{b}events", "{c}placed")
DONE = b"done"
Words = Sequence[str | bytes | int]


def fields(flat: Any) -> dict[str, Any]:
    """A map from its form in RESP2."""
    return {name.decode(): value for name, value in zip(flat[::2], flat[1::2])}


def placing(number: int) -> list[Words]:
    """The commands that place an order. They can be repeated."""
    return [
        ("TASK.ADD", QUEUE, number, f"payload {number}", "TRIES", 1000, "BACKOFF", 1),
        ("EVENT.APPEND", LOG, "orders", number - 1, f"placed {number}", "placed", number),
        ("SADD", PLACED, number),
    ]


class Orders:
    """Each order is a task, an event and a member of a set, which commit together. Orders are numbered from 1."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.positions: list[bytes] = []
        self.results: dict[int, bytes] = {}
        self.token = 0

    def transaction(self, node: Node, commands: Sequence[Words]) -> Any:
        """The replies to a transaction, which is repeated until it has some."""
        replies: list[Any] = [None]

        def is_answered() -> bool:
            with suppress(OSError), closing(Connection(node.redis_port)) as connection:
                replies.append(connection.pipeline([("MULTI",), *commands, ("EXEC",)])[-1])
            return isinstance(replies[-1], list)

        try:
            # A test may kill nodes meanwhile.
            wait_until([], "a transaction of the orders is answered", is_answered)
        except ServerError as error:
            raise AssertionError(f"{commands} was answered {replies[-1]}") from error
        return replies[-1]

    def place(self, node: Node) -> None:
        number = len(self.positions) + 1
        added, appended, _ = self.transaction(node, placing(number))
        assert added in (0, 1) and appended[0] == number, (added, appended)
        self.positions.append(appended[1])

    def work(self, node: Node) -> None:
        """Claims a task if one is due, and finishes it unless its lease ends first."""
        (claim,) = self.transaction(node, [("TASK.CLAIM", QUEUE, 2000)])
        if claim is None:
            return
        number, token = int(fields(claim)["id"]), fields(claim)["token"]
        assert token > self.token and number not in self.results, claim
        self.token = token
        if self.transaction(node, [("TASK.DONE", QUEUE, number, token, token)]) == [DONE]:
            self.results[number] = b"%d" % token

    def advance(self, node: Node) -> None:
        """Places two orders and finishes one, so that there are waiting and finished tasks."""
        self.place(node)
        self.place(node)
        finished = len(self.results)

        def is_finished() -> bool:
            self.work(node)
            return len(self.results) > finished or self.transaction(node, [("TASK.LIST", QUEUE, "waiting")])[0][1] == []

        self.cluster.until("a task is finished", is_finished)

    def stored(self, node: Node) -> int:
        """How many orders there are. Each must have its task, its event and its member."""
        counts, events, placed = self.transaction(node, [("TASK.INFO", QUEUE), ("XLEN", LOG), ("SCARD", PLACED)])
        assert sum(fields(counts).values()) == events == placed, (counts, events, placed)
        return placed

    def check(self, node: Node) -> None:
        """All that was acknowledged is there, and a repeated order changes nothing."""
        count = len(self.positions)
        numbers = range(1, count + 1)
        assert self.stored(node) >= count
        reads: list[Words] = [("EVENT.READ", LOG, "orders", 1, "COUNT", count), *(("TASK.INFO", QUEUE, it) for it in numbers)]
        events, *tasks = self.transaction(node, reads)
        assert events == [[it, self.positions[it - 1], b"placed %d" % it, b"placed", b"%d" % it] for it in numbers]
        assert [fields(task)["payload"] for task in tasks] == [b"payload %d" % it for it in numbers]
        assert {it: fields(tasks[it - 1])["result"] for it in self.results} == self.results
        assert self.transaction(node, placing(count)) == [0, [count, self.positions[-1]], 0]

    @contextmanager
    def being_placed(self, node: Node) -> Iterator[None]:
        """Places further orders in the background. They need not last, but each must be whole."""
        further, stop = Orders(self.cluster), threading.Event()
        further.positions = list(self.positions)

        def place() -> None:
            while not stop.wait(0.01):
                further.place(node)

        with ThreadPoolExecutor(1) as pool:
            placed = pool.submit(place)
            try:
                yield
            finally:
                stop.set()
            placed.result()
