"""An idle node takes few turns, and rare reads keep no shard awake."""

import time

from clusters import FOUR_SHARDS
from nodes import KAFKA_PORT_OFFSET, ask


def rate(nodes, metric, meanwhile=lambda: time.sleep(1)):
    """By how much a counter rises in a second, at the average node. A slow host only lowers it."""
    began, before = time.monotonic(), sum(node.metric(metric) for node in nodes)
    meanwhile()
    return (sum(node.metric(metric) for node in nodes) - before) / (time.monotonic() - began) / len(nodes)


def test_an_idle_node_with_all_apis_hardly_polls_itself(cluster):
    nodes = cluster.start(1, [*FOUR_SHARDS, "--consul", "--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)])
    # Two loops tick and read the clocks 40 times a second, and root's leader has 20 heartbeats. Polling duties would double that.
    cluster.until("the duties rest", lambda: rate(nodes, "quorate_loop_turns_total") < 90)


def test_shards_sleep_between_rare_reads(cluster):
    nodes = cluster.start_shards(3, 12)

    def read():
        assert ask(nodes[0], "DBSIZE") is not None
        time.sleep(1)

    # The heartbeats of twelve shards and their answers would take 7 kB.
    cluster.until("the shards sleep", lambda: rate(nodes, "quorate_peer_sent_bytes", read) < 5_500)
