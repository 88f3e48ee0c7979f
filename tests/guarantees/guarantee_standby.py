"""The row in which two clusters take turns to follow each other through an archive."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from threading import Event, Thread

from guarantee_clients import FAILURES, Client, NotYet
from guarantee_columns import Column, Feeds, GroupsAndTransactions, Topics
from guarantee_table import Table
from nodes import Node
from restoring import at, ranges, run
from s3_relay import Relay
from standbys import Standby, await_fence, kept_shards, start_standby

MEMBERS = 3
STORE_DELAY_S = 0.05
# Two clusters share one machine. No verdict depends on it.
PAUSE_BETWEEN_WRITES_S = 0.5
REFUSED_NUMBER = 1_000_000
# Cluster time is a sum of readings in whole milliseconds.
ROUNDING_MS = 5

# When each entry of each column was acknowledged, in milliseconds since 1970.
Times = dict[Column, dict[int, float]]


def standby(table: Table, relay: Relay) -> None:
    """A switch to a standby and one back lose nothing. Then the first cluster dies. All happens under load."""
    cluster, east = table.cluster, table.start(MEMBERS)
    relay.rule = lambda _: time.sleep(STORE_DELAY_S)
    run(cluster, "backup", "set", relay.url(), "--interval=2s", *at(east[0]))
    west = start_standby(cluster, relay.url(), MEMBERS, table.arguments)
    west.catch_up()
    split(table, east[0])
    table.write(east[:1])
    former = switch(table, west)
    west = switch(table, former)
    assert all(kept_shards(node) for node in [*east, *west.nodes]), "a former source has copied all shards again"
    lose_region(table, west)


def switch(table: Table, standby: Standby) -> Standby:
    """Returns the standby that the old cluster becomes."""
    check_stale(table, standby)
    with writes_until_refused(table, table.cluster.nodes[-1]):
        standby.catch_up()
        _, former = standby.switch()
    resume(table)
    return former


def check_stale(table: Table, standby: Standby) -> None:
    """A standby answers reads of all columns, and takes no write."""
    standby.catch_up()
    table[Topics].broker_ids.clear()
    with closing(Client(standby.nodes[-1], is_stale=True)) as client:
        for column in table.columns.values():
            column.check(client)
    check_refusals(table, standby.nodes[:1])


def lose_region(table: Table, standby: Standby) -> None:
    """The standby has all up to the reported moment. The old cluster returns, and is fenced."""
    old = table.cluster.nodes
    check_stale(table, standby)
    with writes_until_refused(table, old[0]) as times:
        standby.nodes[0].kill()
        standby.nodes[0].start()
        standby.catch_up()
        for node in old:
            node.kill()
    until_ms = standby.promote("--yes")["complete_until_ms"] - ROUNDING_MS
    for column, acknowledged in times.items():
        column.roll_back({it for it in column.acknowledged if acknowledged.get(it, 0) < until_ms})
    replace_feeds(table)
    resume(table)

    for node in old:
        node.start()
    await_fence(old)
    check_refusals(table, old)
    assert "its standby was promoted" in old[0].log.read_text()
    table.doctor_finds(old[0], {"fenced": []})
    for node in old:
        node.kill()


@contextmanager
def writes_until_refused(table: Table, node: Node) -> Iterator[Times]:
    """Writes all columns through a node. Each writer repeats its entry until that is acknowledged, or the block ends."""
    stop, times = Event(), {column: dict[int, float]() for column in table.columns.values()}
    failures: dict[str, Exception] = {}

    def write(column: Column) -> None:
        with closing(Client(node)) as client:
            number = 0
            while not stop.wait(PAUSE_BETWEEN_WRITES_S):
                # A group's offset stands for all numbers up to it, so the writer must draw none that it does not try.
                number = number or next(column.numbers)
                column.uncertain.add(number)
                try:
                    column.put(client, number)
                except FAILURES as failure:
                    failures[column.name] = failure
                    client.close()
                    continue
                times[column][number] = time.time() * 1000
                column.acknowledged.add(number)
                number = 0

    threads = [Thread(target=write, args=[column]) for column in times]
    for thread in threads:
        thread.start()
    try:
        table.cluster.until("all columns are written", lambda: all(times.values()))
        yield times
    finally:
        stop.set()
        for thread in threads:
            thread.join()
        print(f"the last failures of the writers: {failures}")


def check_refusals(table: Table, nodes: list[Node]) -> None:
    """No column can be written through any node."""
    for node in nodes:
        for column in table.columns.values():
            with closing(Client(node)) as client, suppress(*FAILURES):
                column.put(client, REFUSED_NUMBER)
                raise AssertionError(f"{column.name} was written through {node.name}, which must refuse that")
    table[GroupsAndTransactions].producer = None


def resume(table: Table) -> None:
    nodes = table.cluster.nodes
    table[Topics].broker_ids.clear()
    for column in table.columns.values():
        if not isinstance(column, Feeds):
            table.ask(nodes[0], f"{column.name} resumes", column.resume_after_restore)
    table.write(nodes[:1])
    table.check(nodes[-1:])


def replace_feeds(table: Table) -> None:
    """The raised revision stops the feed of etcd's keys. That of Redis goes on."""
    feeds, node = table[Feeds], table.cluster.nodes[0]

    def has_stopped(client: Client) -> None:
        states = feeds.states(client)
        if [states[topic] for topic in feeds.topics] != ["stopped", "running"]:
            raise NotYet(states)

    table.ask(node, "only the feed of etcd's keys has stopped", has_stopped)
    feeds.replace(table.client(node))
    table.lasting_findings = ["feed-stopped"]


def split(table: Table, node: Node) -> None:
    def is_split() -> bool:
        for shard in node.shards()[:1]:
            node.command("shards", "split", str(shard["id"]), "--at", "2000")
        if table.layout == "shards":
            node.command("shards", "split", "--before", "!/2")
        return (len(node.shards()), len(ranges(node))) == (5, 3 if table.layout == "shards" else 0)

    table.cluster.until("the shards are split", is_split)
