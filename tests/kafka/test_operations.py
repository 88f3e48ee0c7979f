"""What every keyspace has, for topics and groups: durability, backups, health, recovery, space and repair."""

from __future__ import annotations

import glob
import json
import random
import shutil
import subprocess
from contextlib import closing, suppress
from pathlib import Path

import pytest
from kafka_connection import LATEST, Connection, new_topic, produce_request
from kafka_protocol import batch, batches
from restoring import at, restore, run

TWO_LOOPS = ("--event-loops", "2")
RETENTION = {"retention.ms": "864000001"}
GROUP = "readers"
TOPIC_ALREADY_EXISTS, KAFKA_STORAGE_ERROR = 36, 56
# The part of a batch that its CRC covers begins here.
COVERED = 21


class Topic:
    """A client of one topic. It finds the leaders, repeats what fails, and remembers what was acknowledged."""

    def __init__(self, cluster, name, partitions=1, replicas=-1):
        self.cluster, self.name = cluster, name
        self.written, self.committed = [[] for _ in range(partitions)], {}
        wanted = new_topic(name, partitions, RETENTION) | {"ReplicationFactor": replicas}
        self.ask(self.any_port, lambda it: it.ask("CreateTopics", 7, Topics=[wanted])["Topics"][0], TOPIC_ALREADY_EXISTS)
        self.producer, self.first_of_producer = self.new_producer(), [0] * partitions

    def ask(self, find_port, request, *also_good):
        """The first answer without an error."""
        answers = []

        def succeeds():
            with suppress(OSError, LookupError), closing(Connection(find_port())) as broker:
                answers.append(request(broker))
                if answers[-1]["ErrorCode"] in (0, *also_good):
                    return True
                print("repeating a request after", answers[-1])
            return False

        self.cluster.until(f"a request about {self.name} succeeds", succeeds)
        return answers[-1]

    def any_port(self):
        return random.choice([node.kafka_port for node in self.cluster.nodes if node.process.returncode is None])

    def metadata(self):
        """The topic, with the port of each broker."""

        def request(broker):
            answer = broker.ask("Metadata", 12, Topics=[{"Name": self.name}], AllowAutoTopicCreation=False)
            return answer["Topics"][0] | {"ports": {it["NodeId"]: it["Port"] for it in answer["Brokers"]}}

        return self.ask(self.any_port, request)

    def leader_port(self, partition):
        known = self.metadata()
        return known["ports"][known["Partitions"][partition]["LeaderId"]]

    def at_leader(self, partition, request, *also_good):
        return self.ask(lambda: self.leader_port(partition), request, *also_good)

    def at_coordinator(self, request):
        return self.ask(lambda: self.ask(self.any_port, lambda it: it.ask("FindCoordinator", 3, Key=GROUP))["Port"], request)

    def new_producer(self):
        return self.ask(self.any_port, lambda it: it.ask("InitProducerId", 2, TransactionalId=None))["ProducerId"]

    def change_producer(self):
        before, self.producer, self.first_of_producer = self.producer, self.new_producer(), list(map(len, self.written))
        assert self.producer > before

    def identity(self):
        """The topic's id, its number of partitions, and its own settings."""
        resource = {"ResourceType": 2, "ResourceName": self.name, "ConfigurationKeys": list(RETENTION)}
        found = self.ask(self.any_port, lambda it: it.ask("DescribeConfigs", 4, Resources=[resource])["Results"][0])
        known = self.metadata()
        return known["TopicId"], len(known["Partitions"]), {it["Name"]: it["Value"] for it in found["Configs"]}

    def epoch(self, partition=0):
        return self.at_leader(partition, lambda it: it.offset(self.name, LATEST, partition=partition))["LeaderEpoch"]

    def next_batch(self, partition, size=100):
        sequence = len(self.written[partition]) - self.first_of_producer[partition]
        return batch(random.randbytes(size), producer=self.producer, epoch=0, sequence=sequence)

    def write(self, partition=0, records=None):
        records = records or self.next_batch(partition)
        answer = self.at_leader(partition, lambda it: it.produce(self.name, records, partition=partition))
        assert answer["BaseOffset"] == len(self.written[partition])
        self.written[partition].append(records[COVERED:])

    def commit(self):
        ends = dict(enumerate(map(len, self.written)))
        topics = [{"Name": self.name, "Partitions": [{"PartitionIndex": it, "CommittedOffset": end} for it, end in ends.items()]}]
        self.at_coordinator(lambda it: it.ask("OffsetCommit", 8, GroupId=GROUP, Topics=topics)["Topics"][0]["Partitions"][0])
        self.committed = ends

    def advance(self, rounds=1):
        """Writes to each partition, and commits as a consumer that keeps up."""
        for _ in range(rounds):
            for partition in range(len(self.written)):
                self.write(partition)
            self.commit()

    def read(self, partition):
        end = self.at_leader(partition, lambda it: it.offset(self.name, LATEST, partition=partition))["Offset"]
        found = []
        while len(found) < end:
            answer = self.at_leader(partition, lambda it: it.fetch(self.name, len(found), Partition=partition))
            for offset, covered in batches(answer["Records"]):
                assert offset == len(found)
                found.append(covered)
        return found

    def contents(self):
        """The batches of each partition, and the group's offsets."""
        topics = [{"Name": self.name, "PartitionIndexes": list(range(len(self.written)))}]
        offsets = self.at_coordinator(lambda it: it.ask("OffsetFetch", 7, GroupId=GROUP, Topics=topics))["Topics"][0]["Partitions"]
        committed = {it["PartitionIndex"]: it["CommittedOffset"] for it in offsets if it["CommittedOffset"] >= 0}
        return [self.read(partition) for partition in range(len(self.written))], committed

    def check(self):
        assert self.contents() == (self.written, self.committed)


def shards_in(node, state):
    # The command fails while a shard is unavailable.
    said = subprocess.run([node.program, "status", "--json", *at(node)], capture_output=True, text=True, check=False).stdout
    return next((row[f"{state}_shards"] for row in json.loads(said or "[]") if f"{state}_shards" in row), None)


def await_health(cluster, node):
    cluster.until("all shards are healthy", lambda: shards_in(node, "unavailable") == shards_in(node, "under_replicated") == [])


def first_shard(node, topic):
    shards = json.loads(node.command("shards", "list", "--keyspace", "kafka", "--json") or "[]")
    return next((shard for shard in shards if shard["keyspace"] == f"topic/{topic.name}"), None)


def partition_files(node):
    """The size of each file."""
    sizes = {}
    # Unlike `Path.glob`, this passes over a folder that is renamed meanwhile.
    for file in map(Path, glob.glob(f"{glob.escape(node.flags['--data-dir'])}/partitions/*/*")):
        with suppress(FileNotFoundError):
            sizes[file] = file.stat().st_size
    return sizes


def test_killing_all_nodes_loses_no_record_offset_topic_or_broker_id(cluster):
    nodes = cluster.start_kafka(3, TWO_LOOPS)
    topic = Topic(cluster, "orders", 3)
    topic.advance(5)
    cluster.until("all brokers are listed", lambda: sorted(topic.metadata()["ports"]) == [1, 2, 3])
    before, ports = topic.identity(), topic.metadata()["ports"]
    assert before[1:] == (3, RETENTION)
    in_flight = [topic.next_batch(partition) for partition in range(3)]
    for partition, records in enumerate(in_flight):
        leader = topic.at_leader(partition, lambda it: {"ErrorCode": 0, "port": it.port})
        broker = cluster.cleanup.enter_context(closing(Connection(leader["port"])))
        broker.send("Produce", 12, **produce_request(topic.name, records, partition))
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.kill()
        node.start()
    # Each of these is written once, whether or not its first copy has survived.
    for partition, records in enumerate(in_flight):
        topic.write(partition, records)
    topic.check()
    topic.change_producer()
    assert topic.identity() == before
    cluster.until("the brokers have their ids", lambda: topic.metadata()["ports"] == ports)


def test_a_backup_under_load_restores_topics_and_offsets_to_another_cluster(cluster):
    nodes = cluster.start_kafka(3, (*TWO_LOOPS, "--redis", "--redis-shards", "2"))
    topic, empty, backup = Topic(cluster, "redis", 3), Topic(cluster, "empty"), cluster.directory / "backup"
    topic.advance(5)
    before, acknowledged = topic.identity(), topic.committed
    with subprocess.Popen([cluster.binary, "snapshot", "save", backup, "--json", *at(nodes[1])], stdout=subprocess.PIPE) as save:
        while save.poll() is None:
            topic.advance()
        saved = json.load(save.stdout)
    assert {it["name"] for it in saved["keyspaces"]} == {"redis", "kafka-coordinators", "topic/redis", "topic/empty"}
    assert not saved["warnings"]
    topic.change_producer()
    topic.advance()
    epoch = topic.epoch()

    restore(cluster, backup, 1, nodes[0].arguments)
    assert topic.identity() == before
    found, offsets = topic.contents()
    for partition, records in enumerate(found):
        assert records == topic.written[partition][: len(records)]
        assert acknowledged[partition] <= offsets[partition] <= len(records)
    topic.written = found
    topic.change_producer()
    topic.advance()
    assert topic.epoch() > epoch
    topic.check()
    empty.check()


def test_a_dead_partition_is_reported_and_recovered(cluster):
    nodes = cluster.start_kafka(3)
    cluster.until("the balancer is off", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
    topic = Topic(cluster, "orders", replicas=2)
    topic.advance(3)
    await_health(cluster, nodes[0])
    epoch, old = topic.epoch(), first_shard(nodes[0], topic)
    lost = next(node for node in nodes if node.member_id() in old["members"])
    lost.kill()
    node = next(node for node in nodes if node is not lost)

    def unavailable():
        return [(it["keyspace"], it["id"]) for it in shards_in(node, "unavailable") or []]

    cluster.until("the partition is reported", lambda: unavailable() == [("topic/orders", old["id"])])
    cluster.until("it is counted", lambda: node.metric('quorate_keyspace_shards_unavailable{keyspace="topic/orders"}') == 1)
    recover = ["shards", "recover", str(old["id"]), "--yes"]
    cluster.until("the recovery begins", lambda: node.command(*recover) or (first_shard(node, topic) or old)["id"] != old["id"])
    topic.advance()
    assert topic.epoch() > epoch
    topic.check()


@pytest.mark.full
def test_a_backup_lacks_a_partition_only_if_it_is_salvaged_and_says_so(cluster):
    nodes = cluster.start_kafka(3)
    cluster.until("the balancer is off", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
    kept, single, backup = Topic(cluster, "kept"), Topic(cluster, "single", replicas=1), cluster.directory / "backup"
    kept.advance(3)
    single.advance()
    await_health(cluster, nodes[0])
    members = first_shard(nodes[0], single)["members"]
    lost, node, _ = sorted(nodes, key=lambda it: it.member_id() not in members)
    lost.kill()
    kept.advance()
    assert 'partition 0 of "topic/single"' in run(cluster, "snapshot", "save", backup, *at(node), code=1).stderr
    assert not backup.exists()
    saved = json.loads(run(cluster, "snapshot", "save", backup, "--salvage", "--json", *at(node)).stdout)
    assert any('partition 0 of "topic/single"' in warning for warning in saved["warnings"])
    restore(cluster, backup, 3, node.arguments)
    kept.check()
    assert single.read(0) == []


@pytest.mark.full
def test_the_last_node_becomes_a_new_cluster_with_its_topics_and_offsets(cluster):
    nodes = cluster.start_kafka(3, TWO_LOOPS)
    topic, node = Topic(cluster, "orders", 2), nodes[0]
    await_health(cluster, node)
    # With one node gone, each acknowledged write is on both others.
    nodes[2].kill()
    topic.advance(3)
    nodes[1].kill()
    node.kill()
    said = run(cluster, "recover", "--data-dir", node.flags["--data-dir"], "--yes").stdout
    assert "topic/orders" in said and "is missing" not in said
    node.start()
    topic.check()
    topic.advance()


def test_the_quota_refuses_records_until_a_deleted_topic_has_given_its_space_back(cluster):
    [node] = cluster.start_kafka(1, ("--kafka-quota-bytes", "300000"))
    large, small = Topic(cluster, "large"), Topic(cluster, "small")
    small.write()
    records = batch(random.randbytes(200_000))

    def is_refused():
        return large.at_leader(0, lambda it: it.produce("large", records), KAFKA_STORAGE_ERROR)["ErrorCode"] != 0

    cluster.until("a record is refused", is_refused)
    cluster.until("the alarm is listed", lambda: "NOSPACE" in (node.command("alarm", "list") or ""))
    cluster.until("etcd's keyspace goes on", lambda: node.command("put", "key", "value"))
    small.commit()
    cluster.until("the records are in files", lambda: node.command("defrag") and sum(partition_files(node).values()) > 300_000)
    large.ask(large.any_port, lambda it: it.ask("DeleteTopics", 5, TopicNames=["large"])["Responses"][0])
    small.advance()
    cluster.until("the files are deleted", lambda: sum(partition_files(node).values()) < 100_000)
    small.check()


@pytest.mark.full
def test_a_flipped_bit_in_a_partition_is_found_and_repaired(cluster):
    nodes = cluster.start_kafka(3, ("--corrupt-check-time", "200ms"))
    topic, victim = Topic(cluster, "orders"), nodes[2]
    topic.write(0, topic.next_batch(0, 200_000))
    topic.advance()

    def segments():
        return [file for file, size in partition_files(victim).items() if size > 200_000]

    cluster.until("the records are in a file", lambda: victim.command("defrag") and segments())
    with segments()[0].open("r+b") as file:
        byte = file.read(5000)[-1]
        file.seek(4999)
        file.write(bytes([byte ^ 1]))
    cluster.until("the repair is logged", lambda: "a damaged replica is repaired" in victim.log.read_text())
    cluster.until("shards are compared", lambda: sum(node.metric("quorate_shard_comparisons_total") for node in nodes) > 50)
    assert [node.metric("quorate_damage_found_total") for node in nodes] == [0, 0, 1]
    topic.check()


@pytest.mark.full
def test_a_rolling_restart_a_wiped_node_and_a_move_lose_nothing(cluster):
    nodes = cluster.start_kafka(3, TWO_LOOPS)
    topic, single = Topic(cluster, "orders", 3), Topic(cluster, "single", replicas=1)
    single.advance(3)
    await_health(cluster, nodes[0])
    ids = [node.member_id() for node in nodes]

    def has_left_the_first_node():
        shard = first_shard(nodes[0], single)
        if shard and not shard["is_moving"]:
            if shard["is_pinned"] and shard["members"] != ids[:1]:
                return True
            target = ids[2] if shard["members"] == [ids[1]] else ids[1]
            nodes[0].command("shards", "move", str(shard["id"]), "--from", f"{shard['members'][0]:x}", "--to", f"{target:x}")
        return False

    cluster.until("the only replica has moved", has_left_the_first_node)
    for node in nodes:
        topic.advance(2)
        assert node.stop() == 0
        topic.advance(2)
        if node is nodes[0]:
            shutil.rmtree(node.flags["--data-dir"])
        node.start()
        cluster.await_ready(node)
    await_health(cluster, nodes[0])
    topic.check()
    single.check()
