"""Thousands of Kafka partitions on one node: their limits, files and memory."""

import os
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
    listed = kafka.ask("Metadata", 4, Topics=None)["Topics"]
    assert [(it["Name"], len(it["Partitions"])) for it in listed] == [("a", 2), ("b", 3), ("c", 2)]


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


@pytest.mark.full
def test_a_thousand_partitions_of_2_mib_stay_within_256_mib(cluster):
    (node,) = cluster.start_kafka(arguments=("--memory", "256MiB", "--kafka-quota-bytes", str(1 << 40)))
    kafka, records = Connection(node.kafka_port), batch(os.urandom(512 << 10))
    kafka.create_topic("logs", 1000)
    for number in range(4000):
        assert kafka.produce("logs", records, partition=number % 1000)["ErrorCode"] == 0
    status = dict(line.split(":", 1) for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines())
    assert int(status["VmHWM"].split()[0]) < 1.25 * (256 << 10)
