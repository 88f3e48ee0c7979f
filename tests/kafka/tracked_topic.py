"""A topic whose acknowledged records and offsets a test remembers, and what an operator's tools say about its shards."""

import json
import random
import subprocess
from contextlib import closing, suppress

from kafka_connection import LATEST, Connection, new_topic
from kafka_protocol import batch, batches
from restoring import at

RETENTION = {"retention.ms": "864000001"}
GROUP = "readers"
TOPIC_ALREADY_EXISTS = 36
# The part of a batch that its CRC covers begins here.
COVERED = 21


class Topic:
    """A client of one topic. It finds the leaders, repeats what fails, and remembers what was acknowledged."""

    def __init__(self, cluster, name, partitions=1, replicas=-1, configs=RETENTION):
        self.cluster, self.name = cluster, name
        self.written, self.committed = [[] for _ in range(partitions)], {}
        wanted = new_topic(name, partitions, configs) | {"ReplicationFactor": replicas}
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

    def all_ports(self):
        """The port of each broker id, once all nodes are listed."""
        seen, count = [], len(self.cluster.nodes)
        self.cluster.until("all are brokers", lambda: seen.append(self.metadata()["ports"]) or len(seen[-1]) == count)
        return seen[-1]

    def leader_port(self, partition):
        known = self.metadata()
        return known["ports"][known["Partitions"][partition]["LeaderId"]]

    def await_leaders(self, nodes):
        """Waits until each of these nodes leads a partition, and no other node does."""

        def ports():
            known = self.metadata()
            return {known["ports"].get(it["LeaderId"]) for it in known["Partitions"]}

        self.cluster.until(f"the leaders of {self.name} are spread", lambda: ports() == {node.kafka_port for node in nodes})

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
