"""What one connection does with requests that wait, that want no reply, or whose client leaves."""

from contextlib import closing, suppress
from pathlib import Path

import pytest
from kafka_connection import LATEST, Connection, produce_request
from kafka_protocol import batch, batches
from oracle_cases import stable_member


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
