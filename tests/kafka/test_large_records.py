"""Requests of up to 100 MiB, and records above 16 MiB."""

import random
import subprocess
from contextlib import closing

import pytest
from clusters import NO_ELECTIONS, Cluster
from kafka_connection import LATEST, WITHIN_S, Connection, produce_request
from kafka_programs import go_clients
from kafka_protocol import batch
from restoring import at, restore, run
from running_programs import Program, addresses

MIB, MESSAGE_TOO_LARGE = 1 << 20, 10
ANY_SIZE = {"max.message.bytes": str(100 * MIB)}


def connect(cluster, node):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))


def topic(cluster, nodes, *words, sent=b""):
    command = [cluster.binary, "topic", *words, "--brokers", addresses(nodes)]
    return subprocess.run(command, input=sent, stdout=subprocess.PIPE, timeout=WITHIN_S, check=True).stdout


def around(mib):
    """Three lines, of which the second has so many MiB."""
    return b"first\n" + random.randbytes(mib * MIB // 2).hex().encode() + b"\nlast\n"


def has_lines(cluster, nodes, lines):
    """A function, so that pytest prints no difference of many megabytes."""
    return topic(cluster, nodes, "consume", "large") == lines


def start_other(cluster, name, *arguments):
    (cluster.directory / name).mkdir()
    return cluster.cleanup.enter_context(closing(Cluster(cluster.binary, cluster.directory / name))).start_kafka(1, arguments)


def test_a_small_budget_takes_a_long_request_and_refuses_only_the_batch_that_it_cannot_hold(cluster):
    broker = connect(cluster, *cluster.start_kafka(1, ("--memory", "256MiB")))
    broker.create_topic("large", 2, ANY_SIZE)
    records = batch(bytes(300_000))
    for index, version in enumerate((3, 12)):
        request = produce_request("large", records, index)
        usual = request["TopicData"][0]["PartitionData"]
        request["TopicData"][0]["PartitionData"] = [*usual * 30, {"Index": index, "Records": bytes(50 * MIB)}, *usual]
        (answer,) = broker.ask("Produce", version, **request)["Responses"]
        answers = answer["PartitionResponses"]
        assert [it["BaseOffset"] for it in answers] == [*range(30), -1, 30]
        assert answers[30]["ErrorCode"] == MESSAGE_TOO_LARGE
        assert broker.offset("large", LATEST, partition=index)["Offset"] == 31
    assert "--memory 500MiB" in answers[30]["ErrorMessage"]


def test_a_large_record_survives_a_kill(cluster):
    (node,), lines = cluster.start_kafka(), around(34)
    broker = connect(cluster, node)
    for name in "large", "packed":
        broker.create_topic(name, 1, ANY_SIZE)
    assert broker.produce("packed", batch(bytes(33 * MIB), attributes=1))["ErrorCode"] == 0
    topic(cluster, [node], "produce", "large", sent=lines)
    node.kill()
    node.start()
    cluster.await_ready(node)
    connect(cluster, node).await_partitions("large", 1)
    assert has_lines(cluster, [node], lines)


@pytest.mark.full
def test_the_largest_record_is_replicated_followed_and_restored(cluster):
    nodes, lines = cluster.start_kafka(3, ("--memory", "1GiB", *NO_ELECTIONS)), around(99)
    topic(cluster, nodes, "create", "large", "--config", f"max.message.bytes={100 * MIB}")
    nodes[2].stop()
    topic(cluster, nodes[:2], "produce", "large", sent=lines)
    nodes[2].start()
    cluster.await_ready(nodes[2])
    # The next write needs the node that has missed the record.
    nodes[0].stop()
    topic(cluster, nodes[1:], "produce", "large", "later")
    lines += b"later\n"
    assert has_lines(cluster, nodes[1:], lines)

    follow = ["topic", "follow", addresses(nodes[1:]), "--brokers"]
    small, ample = start_other(cluster, "small", "--memory", "256MiB"), start_other(cluster, "ample")
    assert "--memory" in run(cluster, *follow, addresses(small), code=1).stderr
    follower = Program(cluster, "follow", [cluster.binary, *follow, addresses(ample)])
    follower.await_lines(1, "lag: 0 offsets")
    follower.kill()
    assert has_lines(cluster, ample, lines)

    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(nodes[1]))
    assert has_lines(cluster, restore(cluster, backup, 1, nodes[1].arguments), lines)


@pytest.mark.full
def test_franz_go_gets_through_a_burst_with_its_defaults(cluster):
    nodes = cluster.start_kafka(1, ("--memory", "256MiB"))
    broker = connect(cluster, *nodes)
    broker.create_topic("burst", 120)
    subprocess.run([go_clients() / "burst", addresses(nodes)], timeout=WITHIN_S, check=True)
    assert sum(broker.offset("burst", LATEST, partition=it)["Offset"] for it in range(120)) == 3000
