"""Thousands of Kafka partitions on one node: their limits and files."""

from pathlib import Path

import pytest
from kafka_connection import LATEST, Connection, error_codes, new_topic
from kafka_protocol import batch

POLICY_VIOLATION = 44


def open_files(node):
    return len(list(Path(f"/proc/{node.process.pid}/fd").iterdir()))


def test_a_topic_that_is_created_again_is_new_and_leaves_the_others_alone(cluster):
    (node,) = cluster.start_kafka()
    kafka = Connection(node.kafka_port)
    for name in "abc":
        kafka.create_topic(name, 2)
        assert kafka.produce(name, batch(b"value"))["ErrorCode"] == 0
    assert not error_codes(kafka.ask("DeleteTopics", 5, TopicNames=["b"], TimeoutMs=60_000))
    kafka.create_topic("b", 3)
    assert [kafka.offset(name, LATEST)["Offset"] for name in "abc"] == [1, 0, 1]
    listed = [it for it in kafka.ask("Metadata", 4, Topics=None)["Topics"] if not it["IsInternal"]]
    assert [(it["Name"], len(it["Partitions"])) for it in listed] == [("a", 2), ("b", 3), ("c", 2)]


def test_a_stop_that_flushes_only_some_partitions_keeps_the_records_of_all(cluster):
    (node,) = cluster.start_kafka()
    kafka, partitions = Connection(node.kafka_port), range(160)
    kafka.create_topic("a", len(partitions))
    assert all(kafka.produce("a", batch(b"value"), partition=it)["ErrorCode"] == 0 for it in partitions)
    assert node.stop() == 0
    node.start()
    cluster.await_ready(node)
    kafka = Connection(node.kafka_port)
    cluster.until(
        "all records are back", lambda: all(kafka.offset("a", LATEST, partition=it)["Offset"] == 1 for it in partitions)
    )


@pytest.mark.full
def test_the_memory_budget_limits_partitions_and_a_larger_one_carries_more_than_4096(cluster):
    (node,) = cluster.start_kafka(arguments=("--memory", "256MiB"))
    kafka, files = Connection(node.kafka_port), open_files(node)
    for name in "abcd":
        kafka.create_topic(name, 1000)
    (refused,) = kafka.ask("CreateTopics", 7, Topics=[new_topic("e", 1000)])["Topics"]
    assert refused["ErrorCode"] == POLICY_VIOLATION and "--memory" in refused["ErrorMessage"]
    cluster.until("the partitions hold no files", lambda: open_files(node) < files + 100)

    node.kill()
    node.arguments[-1] = "1GiB"
    node.start()
    cluster.await_ready(node)
    kafka = Connection(node.kafka_port)
    kafka.create_topic("e", 1000)
    assert all(kafka.produce(name, batch(b"value"), partition=999)["ErrorCode"] == 0 for name in "abcde")
