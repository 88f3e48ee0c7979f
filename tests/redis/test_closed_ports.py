"""No cluster client is sent to a node that runs without `--redis`."""

from contextlib import closing

import pytest
from nodes import WITHIN_S, ask
from wire import Connection, Error


def ports_named(node):
    """The ports in `CLUSTER SLOTS` and `CLUSTER NODES`."""
    addresses = [line.split()[1] for line in ask(node, "CLUSTER", "NODES").decode().splitlines()]
    return {row[2][1] for row in ask(node, "CLUSTER", "SLOTS")} | {int(it.split(":")[1].split("@")[0]) for it in addresses}


def follow(port, *words):
    """The reply to a command after one redirection at most."""
    for _ in range(2):
        with closing(Connection(port, WITHIN_S)) as connection:
            reply = connection.ask(*words)
        if not (isinstance(reply, Error) and reply.text.startswith("MOVED")):
            break
        port = int(reply.text.rpartition(":")[2])
    return reply


@pytest.mark.parametrize("replicas", [3, 1])
def test_another_node_stands_in_for_a_leader_without_the_api(cluster, replicas):
    *others, closed = cluster.start(3, ["--redis", "--redis-shards", "3"])
    first, closed_id = others[0], closed.member_id()
    cluster.until("replicas are set", lambda: first.command("shards", "placement", "--replicas", str(replicas)) is not None)

    def leads():
        shards = first.shards()
        is_placed = all(len(it["members"]) == replicas and not it["is_moving"] for it in shards)
        return is_placed and any(it["leader"] == it["preferred_leader"] == closed_id for it in shards)

    cluster.until("the last node leads a shard", leads)
    closed.stop()
    closed.arguments = []
    closed.start()
    cluster.await_ready(closed)
    cluster.until("it leads again", leads)
    cluster.until("it is not down", lambda: all(b"shards_under_replicated:0" in ask(it, "CLUSTER", "INFO") for it in others))

    ports = {node.redis_port + 1 for node in others}
    for node in others:
        cluster.until("only open ports are named", lambda node=node: ports_named(node) == ports)
        assert sum(last - start + 1 for start, last, _ in ask(node, "CLUSTER", "SLOTS")) == 16384
        for _, _, _, members in ask(node, "CLUSTER", "SHARDS"):
            members = [dict(zip(it[::2], it[1::2], strict=True)) for it in members]
            assert {it[b"port"] for it in members} <= ports
            assert [it[b"role"] for it in members].count(b"master") == 1
        for key in ("a", "b", "c"):
            cluster.until(f"{key} is written", lambda node=node, key=key: isinstance(follow(node.redis_port + 1, "INCR", key), int))

    closed.stop()
    closed.arguments = first.arguments
    closed.start()
    cluster.until("it is named again", lambda: closed.redis_port + 1 in ports_named(first))
