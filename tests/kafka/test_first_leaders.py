"""A new partition keeps its first leader, because some producers do not repeat their first writes."""

import time
from contextlib import closing

import pytest
from kafka_connection import Connection
from tracked_topic import Topic

# A loaded machine must neither delay a preferred leader by two timeouts, nor depose root's leader.
PATIENT = ("--election-timeout", "2000")


def leaders(topic):
    """The leader and the preferred leader of each partition."""
    return [(it["LeaderId"], it["ReplicaNodes"][0]) for it in topic.metadata()["Partitions"]]


def test_the_preferred_leader_wins_the_first_election(cluster):
    cluster.start_kafka(3, PATIENT)
    # So no transfer corrects the result.
    cluster.set_balancer("off")
    topic = Topic(cluster, "orders", 48)
    cluster.until("all partitions have leaders", lambda: all(leader >= 0 for leader, _ in leaders(topic)))
    assert [it for it in leaders(topic) if it[0] != it[1]] == []


@pytest.mark.full
def test_the_balancer_moves_the_leader_of_a_topic_only_when_that_is_no_longer_new(cluster):
    nodes = cluster.start_kafka(3, PATIENT)
    cluster.await_balance()
    began = time.monotonic()
    topics = [Topic(cluster, f"orders-{number}") for number in range(15)]
    crowded = leaders(topics[0])[0][1]
    kept = [it for it in topics if leaders(it)[0][1] == crowded]
    with closing(Connection(nodes[0].kafka_port)) as broker:
        deleted = broker.ask("DeleteTopics", 4, TopicNames=[it.name for it in topics if it not in kept], TimeoutMs=60_000)
    assert {it["ErrorCode"] for it in deleted["Responses"]} == {0}
    cluster.until("a leader is to move", lambda: any(leaders(it)[0][1] != crowded for it in kept))
    assert time.monotonic() - began > 9
