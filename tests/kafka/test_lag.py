"""The lag of consumer groups, as Quorate reports it and as a monitor does."""

import json
import subprocess
from contextlib import closing

import pytest
from clusters import http
from kafka_connection import WITHIN_S, Connection, error_codes, new_topic, until
from kafka_programs import kafkatop
from kafka_protocol import batch
from oracle_cases import commit

RECORDS = 10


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


def monitored(ports):
    """The state of each group, with its smallest and its largest lag in a partition. It is None if kafkatop fails."""
    command = [kafkatop(), "--kafka-broker", ",".join(f"127.0.0.1:{port}" for port in ports), "--all", "--summary-json"]
    done = subprocess.run(command, stdout=subprocess.PIPE, timeout=WITHIN_S, check=False)
    # kafkatop prints an error before the summary while Metadata still lists a dead broker.
    if done.returncode != 0 or not done.stdout.startswith(b"{"):
        return None
    return {
        name: (group["state"].removeprefix("ConsumerGroupState."), lags["lag_min"], lags["lag_max"])
        for name, group in json.loads(done.stdout).items()
        for lags in group["topics"].values()
    }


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
def test_kafkatop_follows_the_lag_of_groups_through_the_loss_of_a_node(cluster):
    nodes = cluster.start_kafka(3)
    ports = [node.kafka_port for node in nodes]
    fill(ports, 3)
    for partition, offset in enumerate([10, 4, 1]):
        commit_offset(ports, "billing", partition, offset)
    until("kafkatop shows the lag", lambda: monitored(ports) == {"billing": ("EMPTY", 0, 9)})

    nodes[0].kill()
    for partition in range(3):
        append(ports[1:], partition, RECORDS)
        commit_offset(ports[1:], "audit", partition, 15 + partition)
    expected = {"billing": ("EMPTY", 10, 19), "audit": ("EMPTY", 3, 5)}
    until("kafkatop shows both groups", lambda: monitored(ports[1:]) == expected)
