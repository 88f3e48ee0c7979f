"""`quorate topic`, and the addresses that brokers advertise."""

import re
import subprocess
from contextlib import closing

from clusters import broker_count
from kafka_connection import WITHIN_S, Connection
from kafka_programs import kcat


def topic(node, *words, given="", code=0):
    command = [node.program, "topic", *words, "--brokers", f"127.0.0.1:{node.kafka_port}"]
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert done.returncode == code, done.stderr
    return done.stderr if code else done.stdout


def test_a_topic_is_created_used_changed_and_deleted_through_any_node(cluster):
    first, second, third = cluster.start_kafka(3)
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

    assert "majority" in topic(first, "alter", "prices", "--config", "min.insync.replicas=3", code=1)
    assert "can only grow" in topic(first, "alter", "prices", "--partitions", "2", code=1)
    assert "more nodes" in topic(first, "create", "wide", "--replicas", "5", code=1)
    topic(third, "delete", "prices")
    assert "does not exist" in topic(first, "consume", "prices", code=1)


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
