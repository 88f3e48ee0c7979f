"""Stock applications with transactions, while they and the nodes are killed, and while backups are taken."""

import json
import random
import subprocess
from collections import Counter

import pytest
from kafka_connection import WITHIN_S
from kafka_programs import HERE, JAVA_OPTIONS, required
from local_cluster import maven_jars
from restoring import at, restore, run
from running_programs import Program, addresses, application, committed_records
from tracked_topic import Topic

PARTITIONS = 3


def create(cluster, *names):
    return [Topic(cluster, name, PARTITIONS, configs={}) for name in names]


def produce(cluster, name, values):
    command = [cluster.binary, "topic", "produce", name, "--key-separator", "=", "--brokers", addresses(cluster.nodes)]
    given = "".join(f"{number}={value}\n" for number, value in enumerate(values))
    subprocess.run(command, input=given, text=True, timeout=WITHIN_S, check=True, stdout=subprocess.DEVNULL)


def group_offsets(topic, group):
    """The group's offset in each partition, once none is part of an open transaction."""

    def request(broker):
        topics = [{"Name": topic.name, "PartitionIndexes": list(range(PARTITIONS))}]
        answer = broker.ask("OffsetFetch", 7, GroupId=group, Topics=topics, RequireStable=True)
        partitions = [it for each in answer["Topics"] for it in each["Partitions"]]
        codes = [answer["ErrorCode"], *(it["ErrorCode"] for it in partitions)]
        return {"ErrorCode": max(codes), "offsets": {it["PartitionIndex"]: max(0, it["CommittedOffset"]) for it in partitions}}

    return topic.ask(topic.any_port, request)["offsets"]


def await_stable(cluster, *topics):
    """Waits until no partition of these topics has an open transaction."""

    def is_stable(topic, partition):
        answer = topic.at_leader(partition, lambda it: it.fetch(topic.name, 0, Partition=partition, PartitionMaxBytes=1))
        return answer["LastStableOffset"] == answer["HighWatermark"]

    cluster.until("all transactions have ended", lambda: all(is_stable(it, index) for it in topics for index in range(PARTITIONS)))


def start_copier(cluster):
    return Program(cluster, "copy", application(addresses(cluster.nodes), "copy", "in", "left", "right"))


def check_copies(cluster, topics):
    """Both outputs have exactly the input below the group's offsets, once each. Returns how many records that is."""
    await_stable(cluster, *topics)
    offsets, records = group_offsets(topics[0], "copy"), committed_records(addresses(cluster.nodes), "in", "left", "right")
    consumed = [it for it in records if it.topic == "in" and it.offset < offsets[it.partition]]
    assert len(consumed) == sum(offsets.values())
    for name in ("left", "right"):
        copies = sorted((it.key, it.value) for it in records if it.topic == name)
        assert copies == sorted((f"{it.partition} {it.offset}", it.value) for it in consumed)
    return len(consumed)


def finish(cluster, copier, topics, count):
    copier.until("all is copied", lambda: sum(group_offsets(topics[0], "copy").values()) >= count)
    copier.stop()
    assert check_copies(cluster, topics) == count


@pytest.mark.full
def test_librdkafka_copies_each_record_once_while_it_and_the_nodes_are_killed(cluster):
    nodes, count = cluster.start_kafka(3), 0
    topics, copier = create(cluster, "in", "left", "right"), start_copier(cluster)

    def copy_some():
        nonlocal count
        before, count = len(copier.lines()), count + 100
        produce(cluster, "in", range(count - 100, count))
        copier.until("a transaction commits", lambda: len(copier.lines()) > before)

    # Each node is killed twice, with the coordinators and partitions that it leads.
    for node in nodes * 2:
        copy_some()
        copier.restart()
        copy_some()
        node.kill()
        copy_some()
        node.start()
        cluster.await_ready(node)
    finish(cluster, copier, topics, count)


@pytest.mark.full
def test_a_backup_under_transactions_restores_each_whole_with_its_offsets_or_not_at_all(cluster):
    nodes, count = cluster.start_kafka(3), 0
    topics, copier = create(cluster, "in", "left", "right"), start_copier(cluster)
    acknowledged = {}
    for number in range(4):
        before, count = len(copier.lines()), count + 600
        produce(cluster, "in", range(count - 600, count))
        copier.until("transactions commit", lambda it=before: len(copier.lines()) > it + 2)
        backup = cluster.directory / f"backup-{number}"
        acknowledged[backup] = sum(map(int, copier.lines()))
        saved = run(cluster, "snapshot", "save", backup, "--json", *at(random.choice(nodes))).stdout
        assert not json.loads(saved)["warnings"]
    copier.kill()
    for backup, least in acknowledged.items():
        restore(cluster, backup, 1, nodes[0].arguments)
        assert check_copies(cluster, topics) >= least
    # The application goes on from the last backup.
    finish(cluster, start_copier(cluster), topics, count)


@pytest.mark.full
def test_kafka_streams_counts_each_word_once_while_it_and_the_nodes_are_killed(cluster):
    nodes, expected, chance = cluster.start_kafka(3), Counter(), random.Random(1)
    create(cluster, "lines", "counts")
    libraries, brokers = maven_jars("kafka-streams", HERE / "streams/pom.xml"), addresses(nodes)
    command = [required("java"), *JAVA_OPTIONS, "-cp", f"{libraries}/*", HERE / "streams/WordCount.java"]
    streams = Program(cluster, "streams", [*command, brokers, cluster.directory / "state"])

    def counts():
        return Counter({it.key: int(it.value) for it in committed_records(brokers, "counts")})

    def write():
        lines = [[f"word{chance.randrange(50)}" for _ in range(10)] for _ in range(500)]
        expected.update(word for line in lines for word in line)
        produce(cluster, "lines", map(" ".join, lines))

    def count_some():
        """Ends while the application is busy."""
        before = counts().total()
        write()
        streams.until("more words are counted", lambda: counts().total() > before)
        write()

    for node in nodes:
        count_some()
        streams.restart()
        count_some()
        node.kill()
        count_some()
        node.start()
        cluster.await_ready(node)
    streams.until("all words are counted", lambda: counts() >= expected)
    assert counts() == expected
