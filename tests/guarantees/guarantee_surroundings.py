"""The rows in which a node's surroundings are wrong: its volume, or its log."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from earlier_volumes import attach, await_identity, await_refusal, restart_all, set_up_again, start_as_advised
from guarantee_table import Table
from nodes import Node

SERVES_WITHIN_S = 30
# The audit lines of these keys are more than the queue of an output and a pipe hold.
LONG_KEYS = [f"{number:030000}" for number in range(320)]


def foreign_disk(table: Table) -> None:
    """A node starts on a volume of an earlier cluster with the same flags. It is refused, and the others serve."""
    cluster = table.cluster
    *sound, victim = table.start()
    await_identity(cluster)
    restart_all(cluster)
    volume = set_up_again(cluster)
    table.columns.clear()
    table.fill(3)
    await_identity(cluster, 2)
    table.lead_root(victim)
    with serving_soon(table, sound[0]):
        victim.kill()
        attach(victim, volume)
        victim.start()
        await_refusal(victim)
    table.serves(sound, down=[victim])
    table.doctor_finds(sound[0], {"foreign-disk": [victim]})
    assert not any("lost its durable state" in node.log.read_text() for node in sound)
    start_as_advised(cluster, victim)


def broken_log(table: Table) -> None:
    """One node's log is closed, one is full, and one is stalled. All nodes serve."""
    cluster = table.cluster
    outputs = [cluster.directory / "closed.pipe", Path("/dev/full"), cluster.directory / "stalled.pipe"]
    closed, _ = (cluster.cleanup.enter_context(idle_reader(pipe)) for pipe in outputs[::2])
    readerless, _, stalled = nodes = table.start(3, ("--audit",), lambda index: {"QUORATE_LOG_OUTPUTS": str(outputs[index])})
    with serving_soon(table, stalled):
        closed.close()
        # A node opens its log for each write, and so waits for a new reader of the closed pipe until its queue is full.
        for node in readerless, stalled:
            table.ask(node, "the log overflows", lambda it: [it.redis(("DEL", key)) for key in LONG_KEYS])
    table.serves(nodes)
    table.doctor_finds(nodes[0], {"log-dropped": nodes})
    # The loss of a member makes the others log from their event loops.
    for node in nodes:
        assert node.stop() == 0
        table.write([it for it in nodes if it is not node])
        del node.environment["QUORATE_LOG_OUTPUTS"]
        node.start()
        cluster.await_ready(node)


def idle_reader(pipe: Path) -> BinaryIO:
    os.mkfifo(pipe)
    return open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0)


@contextmanager
def serving_soon(table: Table, node: Node) -> Iterator[None]:
    """After the fault, a node takes a write of each column. That may take 30 s longer than it did on this host before."""

    def write() -> float:
        began = time.monotonic()
        table.write([node])
        return time.monotonic() - began

    usual_s = write()
    yield
    assert write() < usual_s + SERVES_WITHIN_S
