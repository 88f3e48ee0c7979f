"""What one connection does with requests that wait, that want no reply, or whose client leaves."""

from contextlib import closing

import pytest
from kafka_connection import LATEST, Connection, produce_request
from kafka_protocol import batch, batches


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

    greedy.send("Metadata", 4, Topics=[{"Name": "orders"}] * 40_000)
    with pytest.raises(ConnectionError):
        greedy.receive()

    consumer.send("Fetch", 12, MaxWaitMs=60_000, MinBytes=1, **consumer.fetch_request("orders", 301))
    consumer.close()
    cluster.until("only the producer is connected", lambda: node.metric("quorate_kafka_connections ") == 1)
