"""What one connection does with requests that wait, that want no reply, that are too many, or whose client leaves."""

import signal
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest
from kafka_connection import LATEST, Connection, new_topic, produce_request
from kafka_protocol import Codec, batch, batches
from oracle_cases import stable_member

NOT_ENOUGH_REPLICAS = 19


def test_waits_pipelines_and_hang_ups(cluster):
    (node,) = cluster.start_kafka()
    producer, consumer, silent, greedy = (cluster.cleanup.enter_context(closing(Connection(node.kafka_port))) for _ in range(4))
    producer.create_topic("orders")

    # A record ends a long poll, and the request behind the poll is answered after it.
    consumer.send("Fetch", 12, MaxWaitMs=60_000, MinBytes=1, **consumer.fetch_request("orders", 0))
    consumer.send("ApiVersions", 0)
    assert producer.produce("orders", batch(b"first"))["BaseOffset"] == 0
    assert [offset for offset, _ in batches(consumer.receive()["Responses"][0]["Partitions"][0]["Records"])] == [0]
    assert consumer.receive()["ErrorCode"] == 0

    # More requests than the window holds, and the client does not stay for them.
    for _ in range(300):
        silent.send("Produce", 9, **produce_request("orders", batch(b"silent"), acks=0))
    silent.close()
    cluster.until("all records are stored", lambda: producer.offset("orders", LATEST)["Offset"] == 301)
    (stored,) = producer.ask("DescribeLogDirs", 4, Topics=None)["Results"][0]["Topics"]
    assert 20_000 < stored["Partitions"][0]["PartitionSize"] < 100_000

    greedy.send("Metadata", 4, Topics=[{"Name": "orders"}] * 40_000)
    with pytest.raises(ConnectionError):
        greedy.receive()

    consumer.send("Fetch", 12, MaxWaitMs=60_000, MinBytes=1, **consumer.fetch_request("orders", 301))
    consumer.close()
    cluster.until("only the producer is connected", lambda: node.metric("quorate_kafka_connections ") == 1)


@pytest.mark.full
def test_clients_that_read_no_replies_take_bounded_memory_and_hold_up_no_other(cluster):
    (node,) = cluster.start_kafka()
    other = cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))
    other.create_topic("large")
    member, records = stable_member(other, "group"), batch(bytes(1_000_000))
    for _ in range(32):
        assert other.produce("large", records)["ErrorCode"] == 0
    # Together they ask for 64 GB.
    for _ in range(100):
        greedy = cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))
        with suppress(ConnectionError):
            for _ in range(20):
                greedy.send("Fetch", 12, MaxBytes=2**31 - 1, **greedy.fetch_request("large", 0, PartitionMaxBytes=2**31 - 1))
        assert other.ask("Heartbeat", 3, **member)["ErrorCode"] == 0
    assert other.produce("large", batch(b"small"))["BaseOffset"] == 32
    assert [offset for offset, _ in batches(other.fetch("large", 32)["Records"])] == [32]
    peak = next(line for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines() if line.startswith("VmHWM"))
    assert int(peak.split()[1]) < 1 << 20, "more than 1 GiB"


def test_a_busy_partition_refuses_no_batch_that_a_later_one_could_overtake(cluster):
    nodes = cluster.start_kafka(3)
    brokers = {node: cluster.cleanup.enter_context(closing(Connection(node.kafka_port))) for node in nodes}
    assert brokers[nodes[0]].ask("CreateTopics", 7, Topics=[new_topic("orders")])["Topics"][0]["ErrorCode"] == 0
    leaders = []

    def has_leader():
        leaders.extend(node for node in nodes if brokers[node].produce("orders", batch(b"first"))["ErrorCode"] == 0)
        return bool(leaders)

    cluster.until("a node takes records", has_leader)
    producer, followers = brokers[leaders[0]], [node for node in nodes if node is not leaders[0]]
    # These are more proposals than Raft holds, and without its followers it commits none.
    request = produce_request("orders", batch(b"next"))
    request["TopicData"][0]["PartitionData"] *= 25_000
    codec = Codec("Produce", 9)
    frame = codec.encode(0, request)
    for node in followers:
        node.pause()
    producer.send_frame(frame)
    # The pause only makes an overload likely. The verdict also holds without one, and if the leader changes.
    time.sleep(0.4)
    for node in followers:
        node.process.send_signal(signal.SIGCONT)
    answers = codec.decode(producer.receive_frame())[1]["Responses"][0]["PartitionResponses"]
    assert NOT_ENOUGH_REPLICAS not in {answer["ErrorCode"] for answer in answers}
    offsets = [answer["BaseOffset"] for answer in answers if answer["ErrorCode"] == 0]
    assert offsets == sorted(offsets)
