"""The lag of consumer groups, as Quorate reports it and as Burrow does."""

import json
import socket
import subprocess
import urllib.request
from contextlib import closing

import pytest
from clusters import http
from kafka_connection import WITHIN_S, Connection, error_codes, new_topic, until
from kafka_programs import burrow
from kafka_protocol import batch
from local_cluster import free_base_port
from oracle_cases import commit

RECORDS = 10
BURROW_SETTINGS = """
[general]
pidfile = "{directory}/burrow.pid"
[zookeeper]
servers = ["127.0.0.1:{zookeeper_port}"]
root-path = "/"
[client-profile.any]
kafka-version = "2.1.0"
[cluster.local]
class-name = "kafka"
client-profile = "any"
servers = {servers}
topic-refresh = 1
offset-refresh = 1
[consumer.local]
class-name = "kafka"
client-profile = "any"
cluster = "local"
servers = {servers}
[httpserver.default]
address = "127.0.0.1:{port}"
"""


def ask_leader(ports, call):
    """Asks each broker in turn, until one answers without an error."""

    def succeeds(port):
        with closing(Connection(port)) as broker:
            return not error_codes(call(broker))

    until("a leader answers", lambda: any(map(succeeds, ports)))


def fill(ports, partitions):
    with closing(Connection(ports[0])) as broker:
        assert not error_codes(broker.ask("CreateTopics", 7, Topics=[new_topic("orders", partitions)]))
    for partition in range(partitions):
        append(ports, partition, 0)


def append(ports, partition, end):
    """The sequence number keeps a retry from writing twice."""
    records = batch(*[b"order"] * RECORDS, producer=7, epoch=0, sequence=end)
    ask_leader(ports, lambda it: it.produce("orders", records, partition=partition))


def commit_offset(ports, group, partition, offset):
    ask_leader(ports, lambda it: commit(it, group, "orders", PartitionIndex=partition, CommittedOffset=offset))


def delete_before(ports, partition, offset):
    topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": partition, "Offset": offset}]}]
    ask_leader(ports, lambda it: it.ask("DeleteRecords", 2, Topics=topics, TimeoutMs=60_000))


class Burrow:
    def __init__(self, cluster, ports):
        # Burrow demands an address of ZooKeeper, which only its notifiers use. This port refuses connections.
        zookeeper = cluster.cleanup.enter_context(socket.socket())
        zookeeper.bind(("127.0.0.1", 0))
        self.port, servers = free_base_port(1), json.dumps([f"127.0.0.1:{port}" for port in ports])
        settings = BURROW_SETTINGS.format(
            directory=cluster.directory, zookeeper_port=zookeeper.getsockname()[1], servers=servers, port=self.port
        )
        (cluster.directory / "burrow.toml").write_text(settings)
        cluster.prepare_program("burrow", [burrow(), "--config-dir", cluster.directory]).start()

    def get(self, path):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/v3/kafka/local/{path}", timeout=WITHIN_S) as response:
                return json.load(response)
        except OSError:
            return {}

    def lags(self, group):
        return [it["current-lag"] for it in self.get(f"consumer/{group}").get("topics", {}).get("orders", [])]


def test_the_lag_leaves_out_deleted_records(cluster):
    (node,) = cluster.start_kafka()
    ports = [node.kafka_port]
    fill(ports, 3)
    for partition, (offset, start) in enumerate([(2, 7), (6, 3), (2, RECORDS)]):
        commit_offset(ports, "billing", partition, offset)
        delete_before(ports, partition, start)
    command = [cluster.binary, "group", "describe", "billing", "--json", "--brokers", f"127.0.0.1:{node.kafka_port}"]
    described = json.loads(subprocess.check_output(command, timeout=WITHIN_S))
    assert [(it["offset"], it["lag"]) for it in described["partitions"]] == [(2, 3), (6, 4), (2, 0)]
    series = 'quorate_kafka_group_lag{group="billing",topic="orders"} 7\n'
    cluster.until("the metric has the same lag", lambda: series in http(node, "/metrics")[1])


@pytest.mark.full
def test_burrow_follows_the_lag_of_groups_through_the_loss_of_a_node(cluster):
    nodes = cluster.start_kafka(3)
    ports = [node.kafka_port for node in nodes]
    fill(ports, 3)
    monitor = Burrow(cluster, ports)
    # Burrow drops a commit for a partition whose end it does not know yet.
    until("Burrow knows the ends", lambda: monitor.get("topic/orders").get("offsets") == [RECORDS] * 3)
    for partition, offset in enumerate([10, 4, 0]):
        commit_offset(ports, "billing", partition, offset)
    until("Burrow shows the lag", lambda: monitor.lags("billing") == [0, 6, 10])

    nodes[0].kill()
    for partition in range(3):
        append(ports[1:], partition, RECORDS)
        commit_offset(ports[1:], "audit", partition, 15 + partition)
    until("the lag has grown", lambda: monitor.lags("billing") == [10, 16, 20])
    until("Burrow shows the new group", lambda: monitor.lags("audit") == [5, 4, 3])
