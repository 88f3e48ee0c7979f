"""`quorate topic`, and the addresses that brokers advertise."""

import json
import re
import socket
import subprocess
import time
from contextlib import closing

import pytest
from clusters import NO_ELECTIONS, broker_count
from kafka_connection import WITHIN_S, Connection
from kafka_programs import kcat
from restoring import at, run


def topic(node, *words, given="", code=0):
    command = [node.program, "topic", *words, "--brokers", f"127.0.0.1:{node.kafka_port}"]
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert done.returncode == code, done.stderr
    return done.stderr if code else done.stdout


def test_a_consumer_goes_on_and_says_so_if_the_start_moves_past_it(cluster):
    (node,) = cluster.start_kafka()
    topic(node, "create", "scans")
    # Each record needs its own fetch, and is larger than a pipe.
    for _ in range(3):
        topic(node, "produce", "scans", given="x" * 900_000)
    topic(node, "produce", "scans", "last")
    command = [node.program, "topic", "consume", "scans", "--brokers", f"127.0.0.1:{node.kafka_port}"]
    with subprocess.Popen(command, bufsize=0, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as consumer:
        assert consumer.stdout.read(1) == b"x"
        topic(node, "delete-records", "scans", "--partition", "0", "--before-offset", "3")
        printed, said = consumer.communicate(timeout=WITHIN_S)
    assert consumer.returncode == 0 and printed.endswith(b"x\nlast\n")
    assert b"offsets 1 to 2 of partition 0 were deleted" in said


def test_a_topic_is_created_used_changed_and_deleted_through_any_node(cluster):
    # The producer of kcat is not idempotent, so a change of leader could double a record.
    first, second, third = cluster.start_kafka(3, NO_ELECTIONS)
    cluster.set_balancer("off")
    topic(first, "create", "prices", "--partitions", "3", "--config", "retention.ms=86400000")
    assert "TOPIC_ALREADY_EXISTS" in topic(second, "create", "prices", code=1)
    topic(second, "create", "prices", "--if-not-exists")
    assert re.search(r"prices +3 +3\n", topic(third, "list"))

    # Keys of each length modulo four go where librdkafka's copy of Java's partitioner puts them.
    keys = ["k" * (number % 9) + str(number) for number in range(30)]
    topic(second, "produce", "prices", "--key-separator", "=", given="".join(f"{key}=ours\n" for key in keys))
    stock = [kcat(), "-b", f"127.0.0.1:{first.kafka_port}", "-P", "-t", "prices", "-K=", "-Xpartitioner=murmur2"]
    subprocess.run(stock, input="".join(f"{key}=theirs\n" for key in keys), text=True, timeout=WITHIN_S, check=True)
    lines = [line.split("\t") for line in topic(third, "consume", "prices", "--offsets", "--key-separator", "\t").splitlines()]
    assert len(lines) == 60 and len({(partition, key) for partition, _, key, _ in lines}) == 30

    topic(first, "alter", "prices", "--partitions", "4", "--config", "segment.ms=3600000", "--delete-config", "retention.ms")
    described = topic(second, "describe", "prices")
    assert re.search(r"segment.ms +3600000", described) and "retention.ms" not in described
    topic(first, "produce", "prices", "--partition", "3", "a", "b", "c")
    assert topic(second, "consume", "prices", "--partition", "3", "--offset", "1", "--follow", "--count", "1") == "b\n"
    assert "OFFSET_OUT_OF_RANGE" in topic(second, "consume", "prices", "--partition", "3", "--offset", "4", code=1)

    trim = ["delete-records", "prices", "--partition", "3"]
    assert topic(third, *trim, "--before-time", "1") == "Partition 3 begins at offset 0\n"
    assert topic(third, *trim, "--before-offset", "1") == "Partition 3 begins at offset 1\n"
    assert "ends before that offset" in topic(third, *trim, "--before-offset", "4", code=1)
    assert topic(second, "consume", "prices", "--partition", "3") == "b\nc\n"
    # Microseconds would delete everything.
    assert "milliseconds" in topic(third, *trim, "--before-time", str(10**15), code=2)
    assert topic(third, *trim, "--before-time", str(10**14)) == "Partition 3 begins at offset 3\n"
    assert len(topic(second, "consume", "prices").splitlines()) == 60
    topic(first, "delete-records", "prices", "--all")
    assert topic(second, "consume", "prices") == ""
    described = json.loads(topic(second, "describe", "prices", "--json"))
    assert described["configs"] == {"segment.ms": "3600000"} and [len(it["replicas"]) for it in described["partitions"]] == [3] * 4
    assert json.loads(topic(third, "list", "--json")) == [{"topic": "prices", "partitions": 4, "replicas": 3}]

    assert "it takes 1 to" in topic(first, "alter", "prices", "--config", "min.insync.replicas=0", code=1)
    assert "can only grow" in topic(first, "alter", "prices", "--partitions", "2", "--config", "flush.ms=1", code=1)
    assert "flush.ms" not in topic(first, "describe", "prices")
    assert "more nodes" in topic(first, "create", "wide", "--replicas", "5", code=1)
    topic(third, "delete", "prices")
    assert "does not exist" in topic(first, "consume", "prices", code=1)


@pytest.mark.full
def test_a_waiting_consumer_passes_a_silent_broker_and_reads_new_partitions(cluster):
    (node,) = cluster.start_kafka(1)
    topic(node, "create", "news")
    topic(node, "produce", "news", "old")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        brokers = f"127.0.0.1:{silent.getsockname()[1]},127.0.0.1:{node.kafka_port}"
        command = [node.program, "topic", "consume", "news", "--follow", "--count", "2", "--brokers", brokers]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as consumer:
            try:
                assert consumer.stdout.readline() == "old\n"
                topic(node, "alter", "news", "--partitions", "2")
                topic(node, "produce", "news", "--partition", "1", "new")
                assert consumer.communicate(timeout=WITHIN_S)[0] == "new\n"
            finally:
                consumer.kill()


def test_a_description_waits_for_the_next_leader(cluster):
    nodes = cluster.start_kafka(3)
    topic(nodes[0], "create", "prices", "--partitions", "1")
    topic(nodes[0], "produce", "prices", "a", "b")

    def partition(node):
        return json.loads(topic(node, "describe", "prices", "--json"))["partitions"][0]

    address = partition(nodes[0])["leader"]["address"]
    other, _, leader = sorted(nodes, key=lambda node: address.endswith(f":{node.kafka_port}"))
    leader.kill()
    began = time.monotonic()
    assert partition(other)["end"] == 2 or time.monotonic() - began >= 5, "the command gives up only after 5 s"
    cluster.until("the next leader is described", lambda: partition(other)["end"] == 2)


@pytest.mark.full
def test_a_lost_node_hides_no_other_partition_and_gets_few_lines(cluster):
    first, _, lost = cluster.start_kafka(3)
    for number in range(8):
        topic(first, "create", f"safe-{number}")
    topic(first, "create", "single", "--partitions", "3", "--replicas", "1")
    for partition in "012":
        topic(first, "produce", "single", "--partition", partition, partition)
    kept = re.search(rf"(\d) +\d \(127.0.0.1:(?!{lost.kafka_port})", topic(first, "describe", "single"))[1]
    lost.kill()
    assert topic(first, "consume", "single", "--partition", kept) == f"{kept}\n"
    cluster.until("the topics share a line", lambda: "shards of 3 more topics" in run(cluster, "status", *at(first)).stdout)


def test_a_broker_keeps_its_id_at_a_new_advertised_address(cluster):
    (node,) = cluster.start_kafka(1, ["--kafka-auto-create-topics=false"])

    def metadata():
        with closing(Connection(node.kafka_port)) as connection:
            return connection.ask("Metadata", 4, Topics=[{"Name": "new"}], AllowAutoTopicCreation=True)

    before = metadata()
    assert before["Topics"][0]["ErrorCode"] == 3, "UNKNOWN_TOPIC_OR_PARTITION"
    node.stop()
    node.flags["--kafka-advertise"] = "gate.example:19092"
    node.start()
    cluster.until("the broker answers", lambda: broker_count(node) == 1)
    expected = [before["Brokers"][0] | {"Host": "gate.example", "Port": 19092}]
    cluster.until("it has its new address", lambda: metadata()["Brokers"] == expected)
