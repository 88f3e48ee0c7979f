"""A request that a node forwards to a shard's leader gets the real reply, however slow or dead that leader is."""

import json

import pytest
from clusters import FOUR_SHARDS
from nodes import PatientConnection, leader_of
from steady_load import TAGS, load, redis_client


def script_client(connection, tag):
    def step(number):
        assert connection.ask("EVAL", "return -redis.call('INCR', KEYS[1])", 1, f"{{{tag}}}script") == -number

    return step


def transaction_client(connection, tag):
    """Publishes within one shard, and then writes to several."""

    def step(number):
        for commands, replies in (
            ([("INCR", f"{{{tag}}}result"), ("PUBLISH", "results", tag)], [number, 0]),
            ([("INCR", f"{{{other}}}{tag}") for other in TAGS], [number] * len(TAGS)),
        ):
            assert [connection.ask(*words) for words in [("MULTI",), *commands, ("EXEC",)]][-1] == replies

    return step


def drain(cluster, node):
    """Leaves a node without replicas, so that it forwards every request."""
    cluster.until("the drain begins", lambda: node.command("shards", "drain", node.name) is not None)
    member = node.member_id()
    cluster.until("the node has no replica", lambda: str(member) not in json.dumps(node.shards() or member))


@pytest.mark.parametrize("kills", [3, pytest.param(20, marks=pytest.mark.full)])
@pytest.mark.parametrize("has_replicas", [True, False])
def test_killed_leaders_cause_no_unknown_outcome(cluster, kills, has_replicas):
    first, *others = cluster.start(3 if has_replicas else 4, FOUR_SHARDS)
    if not has_replicas:
        drain(cluster, first)
    steps = [client(cluster.connect(), tag) for client in (redis_client, script_client, transaction_client) for tag in TAGS]
    with load(cluster, steps) as await_progress:
        for _ in range(kills):
            cluster.until("another node leads", lambda: any(it.metric("quorate_shards_led") for it in others))
            await_progress()
            victim = max(others, key=lambda it: it.metric("quorate_shards_led"))
            victim.kill()
            await_progress()
            victim.start()
            cluster.await_ready(victim)


def test_a_node_without_replicas_learns_each_leader_without_a_request(cluster):
    first, second, *others = cluster.start(4, FOUR_SHARDS)
    drain(cluster, first)
    cluster.until("the victim leads", lambda: second.metric("quorate_shards_led") > 0)
    second.kill()
    survivors = {node.member_id() for node in others}
    cluster.until("the new leaders are known", lambda: sum(it["leader"] in survivors for it in first.shards()) == len(TAGS))


@pytest.mark.full
def test_a_slow_read_through_a_follower_is_executed_once(cluster):
    nodes = cluster.start(3, environment=lambda _: {"QUORATE_REDIS_SHARDS": "1"})
    writer = PatientConnection(nodes[0].redis_port)
    for start in range(0, 300_000, 1_000):
        writer.ask("SADD", "members", *range(start, start + 1_000))
    writer.close()

    def executed():
        return sum(node.shards()[0]["commands"] for node in nodes)

    for _ in range(3):
        leader = leader_of(nodes)
        reader = cluster.connect(next(node for node in nodes if node is not leader))
        before = executed()
        assert reader.ask("SORT_RO", "members", "LIMIT", 0, 2) == [b"0", b"1"]
        assert executed() - before == 1
