"""The replica counts that the cluster chooses."""

import json

import pytest
from restoring import restore
from tracked_topic import Topic, await_health

pytestmark = pytest.mark.full
COORDINATORS = "kafka-coordinators"


def await_counts(cluster, expected):
    """Waits until all shards are at rest, each with the count of its keyspace."""

    def counts():
        shards = json.loads(cluster.nodes[0].command("shards", "list", "--json", "--keyspace", "kafka") or "[]")
        return {(it["keyspace"], None if it["is_moving"] else len(it["members"])) for it in shards}

    cluster.until(f"the counts are {expected}", lambda: counts() == set(expected.items()))


def test_the_coordinators_grow_with_the_voters_while_the_balancer_is_off(cluster):
    first, *_ = cluster.start_kafka(4)
    cluster.until("the balancer is off", lambda: first.command("shards", "placement", "--balancer", "off"))
    topic = Topic(cluster, "orders", 1, 3)
    topic.advance()
    await_counts(cluster, {COORDINATORS: 3, "topic/orders": 3})
    cluster.await_ready(fifth := cluster.add_data_node())

    def is_promoted():
        first.command("member", "promote", fifth.name)
        return fifth.metric("etcd_server_is_learner") == 0

    cluster.until("there are five voters", is_promoted)
    await_counts(cluster, {COORDINATORS: 5, "topic/orders": 3})
    topic.check()


@pytest.mark.parametrize("count", [1, 3])
def test_a_backup_with_five_replicas_of_the_coordinators_restores_onto_fewer_nodes(cluster, count):
    first, *_ = cluster.start_kafka(5)
    topic, backup = Topic(cluster, "pair", 2, 2), cluster.directory / "backup"
    topic.advance(2)
    await_counts(cluster, {COORDINATORS: 5, "topic/pair": 3})
    cluster.until("the backup is saved", lambda: first.command("snapshot", "save", str(backup)) is not None)

    first, *_ = restore(cluster, backup, count, first.arguments)
    await_counts(cluster, {COORDINATORS: count, "topic/pair": count})
    await_health(cluster, first)
    topic.check()
    topic.change_producer()
    topic.advance()
    topic.check()
