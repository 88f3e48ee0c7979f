"""The requests that `compare.py` sends to both brokers. A case has no expected result: it yields labelled replies.

A case runs once for each version of its API that Quorate advertises. `name` is a fresh name for its topics and groups.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

from kafka_connection import EARLIEST, LATEST, MAX_TIMESTAMP, Connection, new_topic, produce_request, until
from kafka_protocol import TIME, Message, batch

Replies = Iterator[tuple[str, Any]]
Case = Callable[[Connection, int, str], Replies]
CASES: list[tuple[str, Case]] = []
TOPIC, BROKER = 2, 4
SET, DELETE, APPEND, SUBTRACT = range(4)
UNKNOWN_TOPIC, REBALANCE_IN_PROGRESS, MEMBER_ID_REQUIRED = 3, 27, 79
COORDINATOR_ERRORS = (14, 15, 16)


def case(api: str) -> Callable[[Case], Case]:
    def register(function: Case) -> Case:
        CASES.append((api, function))
        return function

    return register


def fill(broker: Connection, name: str) -> None:
    """A topic whose partition 0 has the offsets 0 to 5 in three batches, with unordered times. Partition 1 is empty."""
    broker.create_topic(name, 2)
    for records in (
        batch(b"a", b"b", b"c", times=[10, 30, 20]),
        batch(b"d", b"e", times=[40, 90], attributes=1),
        batch(None, key=None, times=[50]),
    ):
        assert broker.produce(name, records)["ErrorCode"] == 0


# Records


@case("Produce")
def produce(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, configs={"max.message.bytes": "1000"})
    good = batch(b"a", b"b")
    for label, records in {
        "plain": good,
        "gzip": batch(b"c" * 5000, attributes=1),
        "no maximum time": batch(b"d", b"e", times=[7, 3], max_time=-1),
        "wrong CRC": good[:-2] + b"x\0",
        "cut short": good[:-1],
        "two batches": good + good,
        "no batch": b"",
        "count too high": batch(b"a", count=2, last_delta=1),
        "count too low": batch(b"a", b"b", count=1, last_delta=0),
        "wrong last delta": batch(b"a", last_delta=5),
        "base offset": b"\1" + good[1:],
        "control": batch(b"a", attributes=32),
        "broker's time": batch(b"a", attributes=8),
        "too large": batch(b"a" * 1000),
    }.items():
        yield label, broker.produce(name, records, version)
    yield "acks 1", broker.produce(name, good, version, acks=1)
    yield "acks 2", broker.produce(name, good, version, acks=2)
    yield "unknown partition", broker.produce(name, good, version, partition=1)
    yield "negative partition", broker.produce(name, good, version, partition=-1)
    yield "unknown topic", broker.produce(f"{name}-no", good, version)
    broker.send("Produce", version, **produce_request(name, good, acks=0))
    yield "after acks 0", broker.ask("Produce", version, **produce_request(name, good))
    yield "stored", broker.fetch(name, 0)


@case("Produce")
def produce_to_compacted(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, configs={"cleanup.policy": "compact"})
    yield "no key", broker.produce(name, batch(b"a", key=None), version)
    yield "tombstone", broker.produce(name, batch(None), version)


@case("InitProducerId")
def idempotence(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    until("producer ids are ready", lambda: not broker.ask("InitProducerId", 0, TransactionalId=None)["ErrorCode"])
    answer = broker.ask("InitProducerId", version, TransactionalId=None)
    yield "id", answer
    steps = [(0, sequence) for sequence in (0, 0, 2, 0, 6, 3, 4, 6, 8, 10, 2, 0)] + [(1, 12), (1, 0), (0, 12)]
    for step, (epoch, sequence) in enumerate(steps):
        records = batch(b"a", b"b", producer=answer["ProducerId"], epoch=epoch, sequence=sequence)
        yield f"step {step}, epoch {epoch}, sequence {sequence}", broker.produce(name, records)
    yield "end", broker.offset(name, LATEST)


@case("Fetch")
def fetch(broker: Connection, version: int, name: str) -> Replies:
    fill(broker, name)
    for offset in (0, 1, 3, 5, 6, 7, -1):
        yield f"offset {offset}", broker.fetch(name, offset, version)
    yield "one byte", broker.fetch(name, 0, version, PartitionMaxBytes=1)
    yield "empty", broker.fetch(name, 0, version, Partition=1)
    yield "unknown partition", broker.fetch(name, 0, version, Partition=2)
    yield "unknown topic", broker.fetch(f"{name}-no", 0, version)
    yield "future epoch", broker.fetch(name, 0, version, CurrentLeaderEpoch=1 << 30)
    yield "committed", broker.ask("Fetch", version, IsolationLevel=1, **broker.fetch_request(name, 3))
    yield "one byte in all", broker.ask("Fetch", version, MaxBytes=1, **broker.fetch_request(name, 0))
    yield "in vain", broker.ask("Fetch", version, MinBytes=1, MaxWaitMs=10, **broker.fetch_request(name, 6))
    yield "unknown session", broker.ask("Fetch", version, SessionId=77, SessionEpoch=1, **broker.fetch_request(name, 6))
    yield "nothing", broker.ask("Fetch", version)
    broker.send("Fetch", version, MinBytes=1, MaxWaitMs=600_000, **broker.fetch_request(name, 6))
    with closing(Connection(broker.port)) as other:
        other.produce(name, batch(b"late"))
    yield "woken", broker.receive()


@case("ListOffsets")
def list_offsets(broker: Connection, version: int, name: str) -> Replies:
    fill(broker, name)
    for partition in (0, 1):
        for time in (EARLIEST, LATEST, MAX_TIMESTAMP, -4, -5, 0, *(TIME + delta for delta in (10, 15, 30, 45, 90, 91))):
            yield f"partition {partition}, time {time}", broker.offset(name, time, version, partition)
    yield "unknown partition", broker.offset(name, LATEST, version, 2)
    yield "unknown topic", broker.offset(f"{name}-no", LATEST, version)


@case("OffsetForLeaderEpoch")
def epoch_end(broker: Connection, version: int, name: str) -> Replies:
    fill(broker, name)
    epoch = broker.offset(name, LATEST)["LeaderEpoch"]
    for label, wanted in {
        "current": {"LeaderEpoch": epoch, "CurrentLeaderEpoch": epoch},
        "future": {"LeaderEpoch": epoch + 100},
        "none": {"LeaderEpoch": -1},
        "future leader": {"LeaderEpoch": epoch, "CurrentLeaderEpoch": epoch + 100},
        "empty": {"LeaderEpoch": broker.offset(name, LATEST, partition=1)["LeaderEpoch"], "Partition": 1},
        "unknown partition": {"Partition": 2},
    }.items():
        yield label, broker.ask("OffsetForLeaderEpoch", version, Topics=[{"Topic": name, "Partitions": [wanted]}])


@case("DeleteRecords")
def delete_records(broker: Connection, version: int, name: str) -> Replies:
    fill(broker, name)
    for partition, offset in ((0, 1), (0, 0), (0, 7), (0, -2), (2, 0), (0, 4), (0, -1)):
        topics = [{"Name": name, "Partitions": [{"PartitionIndex": partition, "Offset": offset}]}]
        label = f"partition {partition} before {offset}"
        yield label, broker.ask("DeleteRecords", version, Topics=topics, TimeoutMs=60_000)
        yield f"{label}, offsets", [broker.offset(name, EARLIEST), broker.offset(name, 0)]
        yield f"{label}, records", [broker.fetch(name, 0), broker.fetch(name, 4)]


# The cluster and its topics


@case("ApiVersions")
def api_versions(broker: Connection, version: int, name: str) -> Replies:
    answer = broker.ask("ApiVersions", version, ClientSoftwareName="test", ClientSoftwareVersion="1")
    yield "itself", [answer["ErrorCode"], [api["MinVersion"] for api in answer["ApiKeys"] if api["ApiKey"] == 18]]


@case("Metadata")
def metadata(broker: Connection, version: int, name: str) -> Replies:
    def ask(*topics: Message) -> Message:
        return broker.ask("Metadata", version, Topics=topics, AllowAutoTopicCreation=False)

    broker.create_topic(name, 2)
    yield "known", ask({"Name": name})
    yield "twice", ask({"Name": name}, {"Name": name})
    yield "illegal name", ask({"Name": "a b"})
    everything = broker.ask("Metadata", version, Topics=None if version else [])
    yield "all", [topic for topic in everything["Topics"] if topic["Name"] == name]
    if version >= 1:
        yield "none", ask()
    if version >= 4:
        yield "unknown", ask({"Name": f"{name}-no"})
    if version >= 12:
        yield "by id", ask({"Name": None, "TopicId": broker.topic_ids[name]})
        yield "unknown id", ask({"Name": None, "TopicId": b"?" * 16})
    broker.ask("Metadata", version, Topics=[{"Name": f"{name}-new"}])
    broker.await_partitions(f"{name}-new", 1)
    yield "created", ask({"Name": f"{name}-new"})


@case("DescribeCluster")
def describe_cluster(broker: Connection, version: int, name: str) -> Replies:
    yield "brokers", broker.ask("DescribeCluster", version)


@case("DescribeLogDirs")
def log_dirs(broker: Connection, version: int, name: str) -> Replies:
    fill(broker, name)
    yield "one", broker.ask("DescribeLogDirs", version, Topics=[{"Topic": name, "Partitions": [0]}])


@case("CreateTopics")
def create_topics(broker: Connection, version: int, name: str) -> Replies:
    def create(*topics: Message, **fields: bool) -> Message:
        answer = broker.ask("CreateTopics", version, Topics=topics, **fields)
        for topic in answer["Topics"]:
            topic["Configs"] = [config for config in topic.get("Configs") or () if config["Name"] == "retention.ms"]
        return answer

    other = f"{name}-no"
    yield "only validated", create(new_topic(name), validateOnly=True)
    yield "new", create(new_topic(name, 2, {"retention.ms": "5000000"}))
    yield "again", create(new_topic(name))
    yield "defaults", create(new_topic(f"{name}-default", -1))
    yield "twice", create(new_topic(other), new_topic(other))
    yield "no partitions", create(new_topic(other, 0))
    yield "no replicas", create(new_topic(other) | {"ReplicationFactor": 0})
    yield "too many replicas", create(new_topic(other) | {"ReplicationFactor": 9})
    yield "unknown config", create(new_topic(other, 1, {"no.such": "1"}))
    yield "bad config", create(new_topic(other, 1, {"retention.ms": "soon"}))
    for illegal in ("", ".", "..", "a b", "é", "x" * 250):
        yield f"name {illegal[:5]}", create(new_topic(illegal))


@case("DeleteTopics")
def delete_topics(broker: Connection, version: int, name: str) -> Replies:
    def delete(**topic: Any) -> Message:
        return broker.ask("DeleteTopics", version, TopicNames=[name], Topics=[topic], TimeoutMs=60_000)

    fill(broker, name)
    old_id = broker.topic_ids[name]
    yield "known", delete(Name=name)
    yield "unknown", delete(Name=name)
    until("the topic is gone", lambda: broker.offset(name, LATEST)["ErrorCode"] == UNKNOWN_TOPIC)
    broker.create_topic(name)
    yield "created again", [broker.topic_ids[name] == old_id, broker.offset(name, LATEST)]
    if version >= 6:
        yield "old id", delete(TopicId=old_id)
        yield "new id", delete(TopicId=broker.topic_ids[name])


@case("CreatePartitions")
def create_partitions(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, 2)
    for topic, count, dry in ((name, 5, True), (name, 3, False), (name, 3, False), (name, 1, False), (f"{name}-no", 3, False)):
        topics = [{"Name": topic, "Count": count, "Assignments": None}]
        yield f"{topic} to {count}", broker.ask("CreatePartitions", version, Topics=topics, TimeoutMs=60_000, ValidateOnly=dry)
    broker.await_partitions(name, 3)


def configs(broker: Connection, topic: str, *keys: str, version: int = 4) -> Message:
    resource = {"ResourceType": TOPIC, "ResourceName": topic, "ConfigurationKeys": keys}
    return broker.ask("DescribeConfigs", version, Resources=[resource])


def await_config(broker: Connection, topic: str, key: str, value: str) -> None:
    until(f"{key} is {value}", lambda: configs(broker, topic, key)["Results"][0]["Configs"][0]["Value"] == value)


@case("DescribeConfigs")
def describe_configs(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, configs={"retention.bytes": "5000000"})
    for key in ("retention.bytes", "retention.ms", "cleanup.policy", "max.message.bytes", "message.timestamp.type", "no.such"):
        yield key, configs(broker, name, key, version=version)
    yield "unknown topic", configs(broker, f"{name}-no", "retention.ms", version=version)
    node = broker.ask("Metadata", 1, Topics=[])["Brokers"][0]["NodeId"]
    resource = {"ResourceType": BROKER, "ResourceName": str(node), "ConfigurationKeys": ["num.partitions"]}
    found = broker.ask("DescribeConfigs", version, Resources=[resource])["Results"][0]["Configs"]
    yield "broker", [(config["Name"], config["Value"]) for config in found]


@case("AlterConfigs")
def alter_configs(broker: Connection, version: int, name: str) -> Replies:
    def alter(topic: str, key: str, value: str, dry: bool = False) -> Message:
        resource = {"ResourceType": TOPIC, "ResourceName": topic, "Configs": [{"Name": key, "Value": value}]}
        return broker.ask("AlterConfigs", version, Resources=[resource], ValidateOnly=dry)

    broker.create_topic(name, configs={"retention.bytes": "5000000"})
    yield "good", alter(name, "retention.ms", "7000000")
    yield "only validated", alter(name, "retention.ms", "8000000", dry=True)
    yield "bad value", alter(name, "retention.ms", "soon")
    yield "unknown key", alter(name, "no.such", "1")
    yield "unknown topic", alter(f"{name}-no", "retention.ms", "1")
    await_config(broker, name, "retention.ms", "7000000")
    yield "the others are reset", configs(broker, name, "retention.bytes")


@case("IncrementalAlterConfigs")
def change_configs(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, configs={"retention.bytes": "5000000", "max.message.bytes": "1000"})
    for operation, key, value in (
        (DELETE, "max.message.bytes", None),
        (APPEND, "cleanup.policy", "compact"),
        (SUBTRACT, "cleanup.policy", "delete"),
        (APPEND, "retention.ms", "1"),
        (SET, "retention.ms", "soon"),
        (SET, "no.such", "1"),
        (SET, "retention.ms", "7000000"),
    ):
        change = {"Name": key, "ConfigOperation": operation, "Value": value}
        resource = {"ResourceType": TOPIC, "ResourceName": name, "Configs": [change]}
        yield f"{operation} {key} {value}", broker.ask("IncrementalAlterConfigs", version, Resources=[resource])
    await_config(broker, name, "retention.ms", "7000000")
    yield "result", configs(broker, name, "retention.bytes", "max.message.bytes", "cleanup.policy")


# Groups


def await_coordinator(broker: Connection, group: str) -> None:
    until("there is a coordinator", lambda: not broker.ask("FindCoordinator", 0, Key=group)["ErrorCode"])
    until("it answers", lambda: broker.ask("OffsetFetch", 2, GroupId=group)["ErrorCode"] not in COORDINATOR_ERRORS)


def joining(group: str, member: str = "", **fields: Any) -> Message:
    # A consumer's subscription to no topics.
    protocols = [{"Name": "range", "Metadata": b"\0\0\0\0\0\0\xff\xff\xff\xff"}]
    timeouts = {"SessionTimeoutMs": 600_000, "RebalanceTimeoutMs": 600_000}
    return {"GroupId": group, "MemberId": member, "ProtocolType": "consumer", "Protocols": protocols} | timeouts | fields


def stable_member(broker: Connection, group: str, **fields: Any) -> Message:
    """Makes a group of one member, and returns the fields that name the member."""
    await_coordinator(broker, group)
    joined = broker.ask("JoinGroup", 5 if fields else 3, **joining(group, **fields))
    member = {"GroupId": group, "GenerationId": joined["GenerationId"], "MemberId": joined["MemberId"]}
    synced = broker.ask("SyncGroup", 3, **member, Assignments=[{"MemberId": joined["MemberId"], "Assignment": b"share"}])
    assert synced["ErrorCode"] == 0, (joined, synced)
    return member


def wrong_members(member: Message) -> Iterator[tuple[str, Message]]:
    yield "wrong generation", member | {"GenerationId": 9}
    yield "unknown member", member | {"MemberId": "nobody"}
    yield "unknown group", member | {"GroupId": member["GroupId"] + "-no"}


def commit(
    broker: Connection, group: str, topic: str, version: int = 8, member: Message | None = None, **fields: Any
) -> Message:
    partition = {"CommittedOffset": 4, "CommittedLeaderEpoch": 0, "CommittedMetadata": "note"} | fields
    who = {"GenerationIdOrMemberEpoch": member["GenerationId"], "MemberId": member["MemberId"]} if member else {}
    return broker.ask("OffsetCommit", version, GroupId=group, Topics=[{"Name": topic, "Partitions": [partition]}], **who)


def committed(broker: Connection, group: str, topic: str | None, version: int = 7) -> Message:
    topics = [{"Name": topic, "PartitionIndexes": [0, 1]}] if topic else None
    return broker.ask("OffsetFetch", version, GroupId=group, Topics=topics, Groups=[{"GroupId": group, "Topics": topics}])


@case("FindCoordinator")
def find_coordinator(broker: Connection, version: int, name: str) -> Replies:
    await_coordinator(broker, name)
    yield "group", broker.ask("FindCoordinator", version, Key=name, CoordinatorKeys=[name])


@case("JoinGroup")
def join(broker: Connection, version: int, name: str) -> Replies:
    await_coordinator(broker, name)
    yield "no group", broker.ask("JoinGroup", version, **joining(""))
    yield "short session", broker.ask("JoinGroup", version, **joining(name, SessionTimeoutMs=1))
    yield "no protocols", broker.ask("JoinGroup", version, **joining(name, Protocols=[]))
    yield "short session and no protocols", broker.ask("JoinGroup", version, **joining(name, SessionTimeoutMs=1, Protocols=[]))
    first = broker.ask("JoinGroup", version, **joining(name))
    yield "first", first
    if first["ErrorCode"] == MEMBER_ID_REQUIRED:
        yield "with its id", broker.ask("JoinGroup", version, **joining(name, first["MemberId"]))
    yield "unknown member", broker.ask("JoinGroup", version, **joining(name, "nobody"))
    yield "other type", broker.ask("JoinGroup", version, **joining(name, ProtocolType="connect"))
    member = {"GroupId": name, "GenerationId": 1, "MemberId": first["MemberId"]}
    yield "sync", broker.ask("SyncGroup", 3, **member)
    with closing(Connection(broker.port)) as other:
        other.send("JoinGroup", min(version, 3), **joining(name))
        until("the group rebalances", lambda: broker.ask("Heartbeat", 3, **member)["ErrorCode"] == REBALANCE_IN_PROGRESS)
        yield "leader", broker.ask("JoinGroup", version, **joining(name, first["MemberId"]))
        yield "follower", other.receive()


@case("JoinGroup")
def static_member(broker: Connection, version: int, name: str) -> Replies:
    if version >= 5:
        old = stable_member(broker, name, GroupInstanceId="one")
        new = broker.ask("JoinGroup", version, **joining(name, GroupInstanceId="one"))
        yield "restarted", new
        yield "fenced", broker.ask("Heartbeat", 3, **old, GroupInstanceId="one")
        yield "its share", broker.ask("SyncGroup", 3, **old | {"MemberId": new["MemberId"]}, GroupInstanceId="one")
        yield "removed", broker.ask("LeaveGroup", 3, GroupId=name, Members=[{"GroupInstanceId": "one"}])


@case("SyncGroup")
def sync(broker: Connection, version: int, name: str) -> Replies:
    member = stable_member(broker, name)
    yield "again", broker.ask("SyncGroup", version, **member, ProtocolType="consumer", ProtocolName="range")
    yield "other protocol", broker.ask("SyncGroup", version, **member, ProtocolType="consumer", ProtocolName="other")
    for label, wrong in wrong_members(member):
        yield label, broker.ask("SyncGroup", version, **wrong, ProtocolType="consumer", ProtocolName="range")


@case("Heartbeat")
def heartbeat(broker: Connection, version: int, name: str) -> Replies:
    member = stable_member(broker, name)
    for label, fields in (("good", member), *wrong_members(member)):
        yield label, broker.ask("Heartbeat", version, **fields)


@case("LeaveGroup")
def leave(broker: Connection, version: int, name: str) -> Replies:
    member = stable_member(broker, name)["MemberId"]
    for label, group in (("unknown group", f"{name}-no"), ("member", name), ("again", name)):
        yield label, broker.ask("LeaveGroup", version, GroupId=group, MemberId=member, Members=[{"MemberId": member}])
    yield "empty", broker.ask("DescribeGroups", 5, Groups=[name])


@case("OffsetCommit")
def commit_offsets(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, 2)
    await_coordinator(broker, name)
    yield "without members", commit(broker, name, name, version)
    yield "stored", committed(broker, name, name)
    yield "unknown topic", commit(broker, name, f"{name}-no", version)
    yield "unknown partition", commit(broker, name, name, version, PartitionIndex=2)
    yield "long metadata", commit(broker, name, name, version, CommittedMetadata="x" * 5000)
    member = stable_member(broker, name)
    yield "member", commit(broker, name, name, version, member, CommittedOffset=2, CommittedMetadata=None)
    yield "stranger", commit(broker, name, name, version)
    for label, wrong in wrong_members(member):
        yield label, commit(broker, wrong["GroupId"], name, version, wrong)
    yield "stored at last", committed(broker, name, name)


@case("OffsetFetch")
def fetch_offsets(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, 2)
    await_coordinator(broker, name)
    yield "unknown group", committed(broker, name, name, version)
    commit(broker, name, name)
    yield "known", committed(broker, name, name, version)
    yield "unknown topic", committed(broker, name, f"{name}-no", version)
    if version >= 2:
        yield "all", committed(broker, name, None, version)


@case("OffsetDelete")
def delete_offsets(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, 2)
    await_coordinator(broker, name)
    commit(broker, name, name)
    for group, topic in ((f"{name}-no", name), (name, f"{name}-no"), (name, name)):
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0}]}]
        yield f"{group} {topic}", broker.ask("OffsetDelete", version, GroupId=group, Topics=topics)
    yield "gone", committed(broker, name, name)


@case("DescribeGroups")
def describe_groups(broker: Connection, version: int, name: str) -> Replies:
    stable_member(broker, name)
    yield "stable", broker.ask("DescribeGroups", version, Groups=[name])
    yield "unknown", broker.ask("DescribeGroups", version, Groups=[f"{name}-no"])


@case("ListGroups")
def list_groups(broker: Connection, version: int, name: str) -> Replies:
    stable_member(broker, name)
    for states, types in (("", ""), ("stable", ""), ("Empty", ""), ("", "classic"), ("", "share")):
        answer = broker.ask("ListGroups", version, StatesFilter=states.split(), TypesFilter=types.split())
        yield f"only {states}{types}", answer | {"Groups": [group for group in answer["Groups"] if group["GroupId"] == name]}


@case("DeleteGroups")
def delete_groups(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, 2)
    member = stable_member(broker, name)
    commit(broker, name, name, member=member)
    yield "with a member", broker.ask("DeleteGroups", version, GroupsNames=[name])
    broker.ask("LeaveGroup", 0, GroupId=name, MemberId=member["MemberId"])
    for label in ("empty", "unknown"):
        yield label, broker.ask("DeleteGroups", version, GroupsNames=[name])
    yield "its offsets", committed(broker, name, name)
