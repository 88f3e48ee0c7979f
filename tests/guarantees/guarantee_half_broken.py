"""The row "half-broken": one member answers heartbeats, but works much worse. It stops leading, and the others serve."""

import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any

from clusters import http
from guarantee_clients import FAILURES
from guarantee_columns import Topics
from half_broken import HANGS, SlowDisks, freezing, impaired, leaders
from nodes import WITHIN_S, Node, wait_until
from partitions import Network
from restoring import b64
from steady_load import TAGS, load

SERVES_WITHIN_S = 30


def wrong_mtu(table: Any) -> None:
    """Root's leader loses its large packets."""
    network = Network(table.cluster, 3, table.arguments)
    victim, *_ = table.fill(3)
    with others_take_over(table, victim, network.wrong_mtu(victim), "large-packets-lost"):
        table.cluster.until("it is not ready", lambda: "its network loses large packets" in http(victim, "/readyz/progress")[1])


def slow_link(table: Any) -> None:
    """Root's leader is 150 ms from both peers."""
    network = Network(table.cluster, 3, table.arguments)
    victim, *_ = table.fill(3)
    with others_take_over(table, victim, network.distance(victim, 0.15), "link-slow"):
        table.write([victim])


def freezes(table: Any) -> None:
    """Root's leader freezes again and again."""
    victim, *_ = table.start()
    with others_take_over(table, victim, freezing(victim), "member-pauses"):
        pass


def hung_loop(table: Any) -> None:
    """A data loop hangs in its disk, or root's loop if it is the only one. The node ends."""
    disks = SlowDisks(table.cluster.directory)
    victim, *sound = table.start(3, (), disks.environment)
    part = {"root": "/", "shards": "/loop-1/"}[table.layout]

    @contextmanager
    def hanging() -> Iterator[None]:
        with disks.slow(victim, HANGS, part):
            yield
        victim.start()
        table.cluster.await_ready(victim)

    with others_take_over(table, victim, hanging(), "disk-hung"):
        assert victim.process.wait(WITHIN_S) == 1
        table.serves(sound, down=[victim])
        table.doctor_finds(sound[0], {"disk-hung": [victim], "member-down": [victim]})


@contextmanager
def others_take_over(table: Any, victim: Node, fault: AbstractContextManager[None], cause: str) -> Iterator[None]:
    """The block runs once the others serve and name the cause. After the fault, the victim leads again."""
    nodes, member = table.cluster.nodes, victim.member_id()
    sound = [node for node in nodes if node is not victim]
    sound_ids, client = {node.member_id() for node in sound}, table.client(sound[0])

    def write_large_values(_: int) -> None:
        with suppress(*FAILURES):
            client.post("/v3/kv/put", key=b64("large"), value=b64(os.urandom(2000).hex()))
            client.redis(*(("SET", f"{{{tag}}}large", os.urandom(4000)) for tag in TAGS))
        client.close()
        time.sleep(0.1)

    table[Topics].topic.await_leaders(nodes)
    table.lead_root(victim)
    with fault:
        began = time.monotonic()
        with load(table.cluster, [write_large_values]):
            wait_until(sound, "the metrics name the cause", lambda: all(impaired(it) == {member: cause} for it in sound))
            wait_until(sound, "the others lead", lambda: all(leaders(it) <= sound_ids for it in sound))
            table.write(sound)
            took_s = time.monotonic() - began
        print(f"the others led and served after {took_s:.1f} s")
        assert took_s < SERVES_WITHIN_S
        table.check(sound)
        table.doctor_finds(sound[0], {cause: [victim]})
        members = table.ask(sound[0], "the console answers", lambda it: it.post("/console/api/report"))["members"]
        assert [it["name"] for it in members if it["impaired"]] == [victim.name]
        assert member not in leaders(sound[0])
        yield
    table.cluster.until("no member is impaired", lambda: not any(map(impaired, nodes)))
    table.cluster.until("it leads again", lambda: member in leaders(sound[0]))
