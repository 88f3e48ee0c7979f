"""A compacted partition that gets no further record is compacted up to its end."""

import pytest
from kafka_protocol import batch, batches
from tracked_topic import Topic


@pytest.mark.full
def test_an_idle_partition_is_compacted_once_its_lag_has_passed(cluster):
    (node,) = cluster.start_kafka()
    topic = Topic(cluster, "state", configs={"cleanup.policy": "compact", "max.compaction.lag.ms": "2000"})

    def offsets():
        return [offset for offset, _ in batches(topic.at_leader(0, lambda it: it.fetch(topic.name, 0))["Records"])]

    for last in (4, 9):
        for _ in range(5):
            topic.write(records=batch(b"value"))
        cluster.until("only the last value is left", lambda last=last: offsets() == [last])
        node.kill()
        node.start()
        cluster.await_ready(node)
