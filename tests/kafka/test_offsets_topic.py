"""`__consumer_offsets` as lag monitors read it, and commits for topics with new names."""

import subprocess
from contextlib import closing

import pytest
from kafka_connection import LATEST, MAX_TIMESTAMP, SECRET, WITHIN_S, Connection, error_codes, new_topic, until
from kafka_programs import java
from oracle_cases import commit, stable_member
from oracle_offsets import (
    OFFSETS,
    Monitor,
    commit_for_a_young_topic,
    offsets_topic_commits,
    offsets_topic_groups,
    offsets_topic_refusals,
)
from oracle_transactions import Producer

OUT_OF_RANGE, INVALID_TOPIC, TOPIC_REFUSED, TOPIC_EXISTS = 1, 17, 29, 36


def connect(cluster, node, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port, user)))


def test_the_topic_shows_commits_groups_and_tombstones(cluster):
    broker = connect(cluster, cluster.start_kafka()[0])
    from_the_start = Monitor(broker, "a")
    seen = dict(offsets_topic_commits(broker, 17, "a"))
    assert seen == {"commits": [["a", 0, 3, 0, "note"], ["a", 0, 7, 0, "note"]], "deleted topic": [["a", 0]]}
    broker.create_topic("a")
    assert from_the_start.take(3) == [["a", 0]] * 3

    (shard,) = (number for number, end in enumerate(from_the_start.positions) if end)
    last = broker.offset(OFFSETS, MAX_TIMESTAMP, partition=shard)
    found = [
        broker.offset(OFFSETS, it, partition=shard)["Offset"]
        for it in (0, last["Timestamp"], last["Timestamp"] + 1, LATEST)
    ]
    assert found == [0, last["Offset"], -1, 3]

    seen = dict(offsets_topic_groups(broker, 2, "b"))
    *group, member = seen["stable"][0]
    assert (group, member[:3], member[-1]) == (["group", "consumer", 1, "range"], [True, None, "test"], b"share")
    assert (seen["empty"], seen["deleted"]) == ([["group", "consumer", 2, None]], [["b", 0], ["group"]])

    producer, monitor = Producer(broker, "c", is_new=True), Monitor(broker, "c")
    for offset, commits in (1, False), (2, True):
        assert not error_codes([producer.commit_offset(offset, 5), producer.end(commits)])
    assert monitor.take() == [["c", 0, 2, -1, "note"]]


def test_a_topic_with_a_new_name_takes_any_epoch_from_any_member(cluster):
    seen = dict(commit_for_a_young_topic(connect(cluster, cluster.start_kafka()[0]), 8, "young"))
    stored = seen["stored"]["Topics"][0]["Partitions"][0]
    assert (error_codes(seen), stored["CommittedOffset"], stored["CommittedLeaderEpoch"]) == (set(), 4, 1)


def test_clients_can_only_read_the_topic_and_need_the_right_to(cluster):
    (node,) = cluster.start_kafka(1, ["--bcrypt-cost", "4"])
    broker = connect(cluster, node)
    seen = [reply for _, reply in offsets_topic_refusals(broker, 2, "a")]
    assert seen == [True, INVALID_TOPIC, [TOPIC_EXISTS], [INVALID_TOPIC], OUT_OF_RANGE]
    for reply in (
        broker.ask("DeleteTopics", 5, TopicNames=[OFFSETS]),
        broker.ask("CreatePartitions", 3, Topics=[{"Name": OFFSETS, "Count": 50, "Assignments": None}]),
        broker.ask("AlterConfigs", 2, Resources=[{"ResourceType": 2, "ResourceName": OFFSETS}]),
        broker.ask("CreateTopics", 7, Topics=[new_topic("__transaction_state")]),
    ):
        assert error_codes(reply) == {INVALID_TOPIC}
    assert all(node.command("user", "add", f"{user}:{SECRET}") for user in ("root", "bob"))
    assert node.command("user", "grant-role", "root", "root") and node.command("auth", "enable")
    assert [connect(cluster, node, it).fetch(OFFSETS, 0)["ErrorCode"] for it in ("root", "bob")] == [0, TOPIC_REFUSED]


@pytest.mark.full
def test_a_monitor_keeps_its_position_through_kills_and_kafkas_formatter_reads_the_records(cluster):
    nodes = cluster.start_kafka(3)
    monitor = Monitor(connect(cluster, nodes[0]), "billing")
    assert not error_codes(monitor.broker.ask("CreateTopics", 7, Topics=[new_topic("orders")]))
    seen = []
    for offset, victim in enumerate(nodes):
        victim.kill()
        monitor.broker = connect(cluster, nodes[offset - 1])
        until(
            "it commits",
            lambda it=offset: not error_codes(commit(monitor.broker, "billing", "orders", CommittedOffset=it)),
        )
        while offset not in seen:
            seen += [it[2] for it in monitor.take()]
        victim.start()
        cluster.await_ready(victim)
    assert seen == sorted(seen)
    tools = "org.apache.kafka.tools.consumer"
    words = f"--topic {OFFSETS} --from-beginning --max-messages 1 --formatter {tools}.OffsetsMessageFormatter"
    (shard,) = (number for number, end in enumerate(monitor.positions) if end)
    words += f" --partition {shard} --bootstrap-server 127.0.0.1:{nodes[0].kafka_port}"
    assert '"group":"billing"' in subprocess.check_output(
        java(f"{tools}.ConsoleConsumer", *words.split()), text=True, timeout=WITHIN_S
    )


@pytest.mark.full
@pytest.mark.parametrize("has_ordinary_topic", [False, True])
def test_offsets_from_before_an_upgrade_appear_without_a_new_commit(cluster, release_below, has_ordinary_topic):
    newer, cluster.binary = cluster.binary, release_below(18)
    (node,) = cluster.start_kafka()
    broker = connect(cluster, node)
    broker.create_topic("orders")
    if has_ordinary_topic:
        broker.create_topic(OFFSETS)
    assert not error_codes(commit(broker, "billing", "orders", member=stable_member(broker, "billing")))
    node.kill()
    node.program = newer
    node.start()
    cluster.await_ready(node)
    cluster.until("the feature level has risen", lambda: node.metric("quorate_feature_level") >= 18)
    broker = connect(cluster, node)
    if has_ordinary_topic:
        broker.await_partitions(OFFSETS, 1)
        assert not error_codes(broker.ask("DeleteTopics", 5, TopicNames=[OFFSETS], TimeoutMs=60_000))
    until("the topic is internal", lambda: broker.ask("Metadata", 12, Topics=[{"Name": OFFSETS}])["Topics"][0]["IsInternal"])
    monitor = Monitor(broker, "billing")
    monitor.positions = [0] * len(monitor.positions)
    group, offset = monitor.take(2)
    assert (group[:4], offset) == (["group", "consumer", 1, "range"], ["orders", 0, 4, 0, "note"])
