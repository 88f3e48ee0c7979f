"""Idle workers cost their shards next to nothing, and are served as other blocked clients are."""

from __future__ import annotations

import re
import time

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS, http
from nodes import ask, await_leaders
from restoring import redis

# Of four shards, each has one of these keys.
QUEUES = ["a", "b", "c", "d"]


def total(nodes, metric):
    samples = re.findall(rf"^{metric}\S* (\S+)$", "".join(http(node, "/metrics")[1] for node in nodes), re.MULTILINE)
    return sum(map(float, samples))


def block(cluster, node, commands):
    """Blocks a new client with each command, one after the other."""
    observer, workers = cluster.connect(node), []

    def blocked():
        return int(re.findall(rb"blocked_clients:(\d+)", observer.ask("INFO", "clients"))[0])

    for count, command in enumerate(commands, blocked() + 1):
        workers.append(cluster.connect(node))
        workers[-1].send(*command)
        cluster.until("the worker blocks", lambda count=count: blocked() == count)
    return workers


def test_a_new_wait_on_watched_queues_is_no_command_of_a_shard(cluster):
    (node,) = cluster.start(1, ["--redis", "--redis-shards", "1"])

    def is_free():
        before = total([node], "quorate_shard_commands_total")
        began = time.monotonic()
        block(cluster, node, [["BRPOP", *QUEUES, 600]] * 10)
        # One read a second checks for all of them.
        return total([node], "quorate_shard_commands_total") - before <= 2 + time.monotonic() - began

    cluster.until("the workers have a proxy", is_free)


def test_blocked_clients_share_their_polls(cluster):
    nodes = cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS])
    cluster.settle_leaders()
    streams = [[f"{{{queue}}}{number}" for queue in QUEUES] for number in range(60)]
    readers = block(cluster, nodes[0], [["XREAD", "BLOCK", 0, "STREAMS", *keys, *"$$$$"] for keys in streams])
    began = time.monotonic()
    before = total(nodes[:1], "quorate_peer_messages_sent_total")
    assert ask(nodes[1], "BLPOP", "nothing", 3) is None
    sent = total(nodes[:1], "quorate_peer_messages_sent_total") - before
    # Each reader's own polls would be three messages a second to each of at least two leaders.
    assert sent < 4 * len(readers) * (time.monotonic() - began)
    writer = redis(cluster, nodes[2])
    for reader, keys in zip(readers, streams, strict=True):
        writer.ask("XADD", keys[-1], "1-1", "f", "v")
        assert reader.read()[0][0] == keys[-1].encode()


@pytest.mark.full
def test_a_crowd_is_served_in_order_and_before_later_commands(cluster):
    """This demands a speed: a fence waits only half a second for a hidden client."""
    (node,) = cluster.start(1, FOUR_SHARDS)
    workers = block(cluster, node, [["BLPOP", *QUEUES[it % 4 :], *QUEUES[: it % 4], 600] for it in range(40)])
    feeder = cluster.connect()
    for worker in workers[:20]:
        assert feeder.pipeline([["RPUSH", "c", "job"], ["LPOP", "c"]]) == [1, None]
        assert worker.read() == [b"c", b"job"]
    feeder.ask("RPUSH", "b", *range(21))
    assert sorted(int(worker.read()[1]) for worker in workers[20:]) == list(range(20))
    assert feeder.ask("LRANGE", "b", 0, -1) == [b"20"]


def test_a_crowd_times_out_finds_wrong_types_and_outlasts_a_split(cluster):
    (node,) = cluster.start(1, ["--redis", "--redis-shards", "1"])
    workers = block(cluster, node, [["BLPOP", *QUEUES, 600]] * 20)
    assert ask(node, "BLPOP", *QUEUES, "0.05") is None
    split = ("shards", "split", str(node.shards()[0]["id"]), "--at", "8192")

    def is_split():
        node.command(*split)
        return len(node.shards()) == 2

    cluster.until("the shard is split", is_split)
    await_leaders([node], 2)
    ask(node, "RPUSH", "a", *range(20))
    assert sorted(int(worker.read()[1]) for worker in workers) == list(range(20))
    block(cluster, node, [["BLPOP", "e", 600]] * 20)
    redis(cluster, node).ask("SET", "e", "text")
    assert "WRONGTYPE" in repr(cluster.connect().ask("BLPOP", "e", 600))
