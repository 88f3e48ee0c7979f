"""A Redis client whose commands go to chosen slots, and the share of them that each node executes."""

from __future__ import annotations

import itertools
import json
import threading
import time
from binascii import crc_hqx
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import closing
from functools import cache
from typing import Any

from clusters import Cluster, http
from nodes import WITHIN_S, Node
from wire import Connection, Error

SLOTS = 16384
READS_PER_VISIT = 200
VISIT_EVERY_S = 0.04


@cache
def keys_by_slot() -> dict[int, str]:
    keys: dict[int, str] = {}
    numbers = itertools.count()
    while len(keys) < SLOTS:
        key = f"key:{next(numbers)}"
        keys.setdefault(crc_hqx(key.encode(), 0) % SLOTS, key)
    return keys


def first_slots(shards: Iterable[dict[str, Any]]) -> list[int]:
    return [shard["first_slot"] for shard in shards]


class SkewedLoad:
    """Visits the `slots` in rounds. A visit increments the slot's key, and then reads it many times in one pipeline.

    Wrong replies are `faults`. A stalled host may cause `errors`, so only a test that demands a speed judges those.
    """

    def __init__(self, cluster: Cluster, slots: Sequence[int]) -> None:
        self.cluster, self.slots, self.keys = cluster, slots, keys_by_slot()
        self.rounds = 0
        self.faults: list[str] = []
        self.errors: set[str] = set()
        self.counts: Counter[str] = Counter()
        self.is_over = False
        self.running = threading.Lock()
        self.thread = threading.Thread(target=self._run)
        self.thread.start()
        cluster.cleanup.callback(self.stop)

    def stop(self) -> None:
        self.is_over = True
        self.thread.join()

    def await_rounds(self, count: int) -> None:
        goal = self.rounds + count
        self.cluster.until("the client has gone on", lambda: self.rounds >= goal or bool(self.faults))
        assert not self.faults, self.faults[0]

    def peak(self) -> float:
        """The commands of the busiest node during some whole rounds, as a multiple of the mean."""
        before = self._executed()
        self.await_rounds(1)
        executed = [max(new - old, 0) for old, new in zip(before, self._executed(), strict=True)]
        return max(executed) * len(executed) / max(sum(executed), 1)

    def _executed(self) -> list[int]:
        def of(node: Node) -> int:
            # The client pauses meanwhile, and the command line would take too long.
            status, body = http(node, "/v3/shards/list", b"{}")
            assert status == 200, body
            return sum(int(shard.get("commands", 0)) for shard in json.loads(body)["shards"])

        with self.running:
            return [of(node) for node in self.cluster.nodes]

    def _run(self) -> None:
        try:
            with closing(Connection(self.cluster.nodes[0].redis_port, WITHIN_S)) as connection:
                while not self.is_over:
                    with self.running:
                        for slot in self.slots:
                            self._visit(connection, self.keys[slot])
                        self.rounds += 1
                    time.sleep(VISIT_EVERY_S)
        except OSError as error:
            self.faults.append(repr(error))

    def _visit(self, connection: Connection, key: str) -> None:
        due = time.monotonic() + VISIT_EVERY_S
        written, read = connection.ask("INCR", key), connection.pipeline([("GET", key)] * READS_PER_VISIT)
        self.errors.update(reply.text for reply in (written, *read) if isinstance(reply, Error))
        if isinstance(written, int):
            # An increment that has failed may have happened.
            is_next = written > self.counts[key] if self.errors else written == self.counts[key] + 1
            if not is_next or any(reply != b"%d" % written and not isinstance(reply, Error) for reply in read):
                self.faults.append(f"{key} after {self.counts[key]}: {written}, {set(map(repr, read))}")
            self.counts[key] = written
        time.sleep(max(due - time.monotonic(), 0))
