"""Kafka's verifiable producer and consumer while nodes are killed and replicas move.

No acknowledged record is lost, doubled or out of order.
"""

import json
import subprocess
from contextlib import closing

import pytest
from kafka_connection import Connection, new_topic
from kafka_programs import java

TOPIC, PARTITIONS = "verified", 3


class Tool:
    """A running tool, which prints one event on each line."""

    def __init__(self, cluster, name, *arguments):
        brokers = ",".join(f"127.0.0.1:{node.kafka_port}" for node in cluster.nodes)
        command = java(f"org.apache.kafka.tools.{name}", "--bootstrap-server", brokers, "--topic", TOPIC, *arguments)
        self.output = cluster.directory / f"{name}.jsonl"
        with self.output.open("wb") as output, (cluster.directory / f"{name}.log").open("wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=log)
        cluster.cleanup.callback(self.process.wait)
        cluster.cleanup.callback(self.process.kill)
        self.position, self.seen = 0, []

    def events(self, name):
        is_running = self.process.poll() is None
        with self.output.open("rb") as output:
            output.seek(self.position)
            lines = [line for line in output if line.endswith(b"\n")]
        self.position += sum(map(len, lines))
        self.seen += [json.loads(line) for line in lines if line.startswith(b"{")]
        assert is_running or self.process.returncode == 143, "the tool has ended by itself"
        return [event for event in self.seen if event["name"] == name]

    def records(self, name):
        return [(event["partition"], event["offset"], int(event["value"])) for event in self.events(name)]


def leader(cluster, partition):
    found = []

    def is_known():
        with closing(Connection(cluster.nodes[0].kafka_port)) as broker:
            answer = broker.ask("Metadata", 12, Topics=[{"Name": TOPIC}])
        ids = [each["LeaderId"] for each in answer["Topics"][0]["Partitions"] if each["PartitionIndex"] == partition]
        ports = [each["Port"] for each in answer["Brokers"] if each["NodeId"] in ids]
        found.extend(node for node in cluster.nodes if node.kafka_port in ports)
        return bool(found)

    cluster.until(f"partition {partition} has a leader", is_known)
    return found[0]


def move_leaders(cluster, target):
    """Moves a replica of each partition to a node: the leader's, unless the balancer was quicker."""
    ids = {node: f"{node.member_id():x}" for node in cluster.nodes}

    def have_moved():
        shards = json.loads(target.command("shards", "list", "--keyspace", "kafka", "--json") or "[]")
        shards = sorted((shard for shard in shards if shard["keyspace"] == f"topic/{TOPIC}"), key=lambda shard: shard["id"])
        moved = 0
        for partition, shard in enumerate(shards):
            if shard["is_moving"]:
                continue
            if int(ids[target], 16) in shard["members"]:
                moved += 1
            else:
                target.command("shards", "move", str(shard["id"]), "--from", ids[leader(cluster, partition)], "--to", ids[target])
        return moved == PARTITIONS

    cluster.until("the new node has a replica of each partition", have_moved)


@pytest.mark.full
def test_acknowledged_records_survive_crashes_restarts_and_moves(cluster):
    nodes = cluster.start_kafka(3)
    with closing(Connection(nodes[0].kafka_port)) as broker:
        assert broker.ask("CreateTopics", 7, Topics=[new_topic(TOPIC, PARTITIONS)])["Topics"][0]["ErrorCode"] == 0
    # The tool turns retries off, and idempotence with them. The small batches spread its records over all partitions.
    settings = cluster.directory / "producer.properties"
    lines = "retries=2147483647", "enable.idempotence=true", "batch.size=200", "partitioner.adaptive.partitioning.enable=false"
    settings.write_text("\n".join(lines))
    producer = Tool(cluster, "VerifiableProducer", "--throughput", "200", "--command-config", str(settings))
    consumer = Tool(cluster, "VerifiableConsumer", "--group-id", TOPIC, "--verbose")

    def await_progress():
        for tool, event in ((producer, "producer_send_success"), (consumer, "record_data")):
            start = len(tool.records(event))

            def has_advanced(tool=tool, event=event, start=start):
                partitions = [record[0] for record in tool.records(event)[start:]]
                return all(partitions.count(partition) >= 30 for partition in range(PARTITIONS))

            cluster.until(f"each partition has more of {event}", has_advanced)

    def restart(*stopped):
        for node in stopped:
            node.start()
        for node in stopped:
            cluster.await_ready(node)
        await_progress()

    await_progress()
    for partition in range(PARTITIONS):
        victim = leader(cluster, partition)
        victim.kill()
        await_progress()
        restart(victim)
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.process.wait()
    restart(*nodes)
    for node in nodes:
        assert node.stop() == 0
        restart(node)
    added = cluster.add_data_node()
    cluster.await_ready(added)
    move_leaders(cluster, added)
    await_progress()
    # A partition that has a replica on this node now commits only through the one that has moved.
    nodes[1].kill()
    await_progress()

    producer.process.terminate()
    producer.process.wait()
    acknowledged = set(producer.records("producer_send_success"))
    # The tool may close its producer in the middle of a send.
    assert [error for error in producer.events("producer_send_error") if "closed" not in error["message"]] == []
    cluster.until("all acknowledged records are consumed", lambda: acknowledged <= set(consumer.records("record_data")))
    # A consumer may read a record again after a rebalance, but then at the same offset.
    consumed = sorted(set(consumer.records("record_data")))
    assert len({value for _, _, value in consumed}) == len(consumed), "a record is doubled"
    for partition in range(PARTITIONS):
        offsets, values = zip(*((offset, value) for index, offset, value in consumed if index == partition))
        assert list(offsets) == list(range(len(offsets))) and list(values) == sorted(values)
