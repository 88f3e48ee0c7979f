"""Large groups, wide topics, and producers that begin above sequence 0, all with default settings."""

import resource
from contextlib import closing

import pytest
from kafka_connection import Connection, error_codes, new_topic, produce_request, until
from kafka_protocol import batch
from oracle_cases import await_coordinator, joining
from oracle_consumers import Member
from restoring import at, run

MESSAGE_TOO_LARGE, INVALID_PARTITIONS, OUT_OF_ORDER, GROUP_MAX_SIZE_REACHED = 10, 37, 45, 81
MEMBERS_MAX, PARTITIONS_MAX = 4000, 10_000


def connect(cluster, node):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))


def test_a_new_producer_begins_anywhere_unless_it_would_overtake_a_batch(cluster):
    (node,) = cluster.start_kafka()
    broker = connect(cluster, node)
    broker.create_topic("orders", configs={"max.message.bytes": "1000"})

    def send(producer, sequence, value=b"v"):
        broker.send("Produce", 12, **produce_request("orders", batch(value, producer=producer, epoch=0, sequence=sequence)))

    def answer():
        result = broker.receive()["Responses"][0]["PartitionResponses"][0]
        return -result["ErrorCode"] or result["BaseOffset"]

    first, second = (broker.ask("InitProducerId", 4, TransactionalId=None)["ProducerId"] for _ in range(2))
    for sequence in 5, 6, 7, 5, 9, 4:
        send(first, sequence)
    assert [answer() for _ in range(6)] == [0, 1, 2, 0, -OUT_OF_ORDER, -OUT_OF_ORDER]

    for sequence, value in (0, b"x" * 2000), (1, b"v"):
        send(second, sequence, value)
    assert [answer(), answer()] == [-MESSAGE_TOO_LARGE, -OUT_OF_ORDER]
    for sequence in 0, 1:
        send(second, sequence)
    assert [answer(), answer()] == [3, 4]

    node.kill()
    node.start()
    cluster.await_ready(node)
    broker = connect(cluster, node)
    broker.await_partitions("orders", 1)
    for sequence in 6, 8:
        send(first, sequence)
    assert [answer(), answer()] == [1, 5], "the log gives the same state again"


@pytest.mark.full
@pytest.mark.parametrize(("nodes", "count"), [(1, 2000), (3, 2000), pytest.param(3, PARTITIONS_MAX, marks=pytest.mark.alone)])
def test_a_wide_topic_takes_records_in_all_partitions(cluster, nodes, count):
    brokers = [connect(cluster, node) for node in cluster.start_kafka(nodes)]
    assert error_codes(brokers[0].ask("CreateTopics", 7, Topics=[new_topic("wide", PARTITIONS_MAX + 1)])) == {INVALID_PARTITIONS}
    assert not error_codes(brokers[0].ask("CreateTopics", 7, Topics=[new_topic("wide", count)]))
    left = set(range(count))

    def has_all():
        for broker in brokers:
            data = [{"Name": "wide", "PartitionData": [{"Index": it, "Records": batch(b"v")} for it in left]}]
            for topic in broker.ask("Produce", 12, Acks=-1, TimeoutMs=30_000, TopicData=data)["Responses"]:
                left.difference_update(it["Index"] for it in topic["PartitionResponses"] if not it["ErrorCode"])
        return not left

    until("each partition has a record", has_all)
    run(cluster, "snapshot", "save", cluster.directory / "backup", *at(cluster.nodes[0]))


@pytest.mark.full
@pytest.mark.parametrize(("nodes", "count"), [(1, 1100), (3, 1100), (1, MEMBERS_MAX)])
def test_a_large_group_with_the_consumer_protocol(cluster, nodes, count):
    broker = connect(cluster, cluster.start_kafka(nodes)[0])
    assert not error_codes(broker.ask("CreateTopics", 7, Topics=[new_topic("large", 4)]))
    await_coordinator(broker, "large")
    # No member may expire while the others join.
    configs = [{"Name": "group.consumer.session.timeout.ms", "Value": "1800000"}]
    assert not error_codes(broker.ask("IncrementalAlterConfigs", 1, Resources=[{"ResourceType": 4, "ResourceName": "", "Configs": configs}]))
    for number in range(count):
        until("the member has joined", lambda number=number: not Member(broker, "large", f"m{number}").join()["ErrorCode"])
    assert len(broker.ask("ConsumerGroupDescribe", 1, GroupIds=["large"])["Groups"][0]["Members"]) == count
    if count == MEMBERS_MAX:
        assert Member(broker, "large", "one-more").join()["ErrorCode"] == GROUP_MAX_SIZE_REACHED


@pytest.mark.full
def test_a_classic_group_of_1100_members_gets_its_assignments(cluster):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    (node,) = cluster.start_kafka()
    members = [connect(cluster, node) for _ in range(1100)]
    await_coordinator(members[0], "large")
    # A reserved id keeps the rebalance open until its member has joined.
    names = [it.ask("JoinGroup", 5, **joining("large"))["MemberId"] for it in members]
    for member, name in zip(members, names, strict=True):
        member.send("JoinGroup", 5, **joining("large", name))
    joined = [it.receive() for it in members]
    assert not error_codes(joined) and max(len(it["Members"]) for it in joined) == len(members)
    for member, name, answer in zip(members, names, joined, strict=True):
        shares = [{"MemberId": it["MemberId"], "Assignment": it["MemberId"].encode()} for it in answer["Members"]]
        member.send("SyncGroup", 3, GroupId="large", GenerationId=answer["GenerationId"], MemberId=name, Assignments=shares)
    assert [it.receive()["Assignment"].decode() for it in members] == names
