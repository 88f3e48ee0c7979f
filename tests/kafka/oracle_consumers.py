"""The cases of `compare.py` for groups with the consumer protocol (KIP-848)."""

from __future__ import annotations

import struct
from typing import Any

from kafka_connection import Connection, until
from kafka_protocol import Message
from oracle_cases import Replies, await_coordinator, case, commit, joining, stable_member


class Member:
    """A member of the group `name`, which reads the topic `name`."""

    def __init__(self, broker: Connection, name: str, member: str, version: int = 1) -> None:
        self.broker, self.name, self.member, self.version = broker, name, member, version
        self.epoch = 0
        self.assigned: list[Message] = []

    def beat(self, **fields: Any) -> Message:
        who = {"GroupId": self.name, "MemberId": self.member, "MemberEpoch": self.epoch}
        reply = self.broker.ask("ConsumerGroupHeartbeat", self.version, **who | fields)
        if not reply["ErrorCode"]:
            self.member, self.epoch = reply["MemberId"], reply["MemberEpoch"]
            self.assigned = reply["Assignment"]["TopicPartitions"] if reply["Assignment"] else self.assigned
        return reply

    def join(self, **fields: Any) -> Message:
        subscription = {"SubscribedTopicNames": [self.name], "ServerAssignor": "range", "RebalanceTimeoutMs": 600_000}
        return self.beat(**subscription | {"MemberEpoch": 0, "TopicPartitions": []} | fields)

    def acknowledge(self) -> Message:
        return self.beat(TopicPartitions=self.assigned)

    def await_partitions(self, count: int) -> None:
        def has_them() -> bool:
            return not self.acknowledge()["ErrorCode"] and sum(len(it["Partitions"]) for it in self.assigned) == count

        until(f"{self.member} has {count} partitions", has_them)


def prepare(broker: Connection, name: str, version: int = 1) -> tuple[Member, Member]:
    broker.create_topic(name, 2)
    await_coordinator(broker, name)
    return Member(broker, name, "a", version), Member(broker, name, "b", version)


def described(broker: Connection, name: str, version: int = 1) -> Message:
    return broker.ask("ConsumerGroupDescribe", version, GroupIds=[name], IncludeAuthorizedOperations=True)["Groups"][0]


def listed(broker: Connection, name: str, **filters: list[str]) -> list[Message]:
    return [it for it in broker.ask("ListGroups", 5, **filters)["Groups"] if it["GroupId"] == name]


def embedded(topic: str, partitions: list[int] | None = None) -> bytes:
    """A classic consumer's subscription to a topic, or its assignment of some partitions."""
    numbers = b"" if partitions is None else struct.pack(f">{len(partitions) + 1}i", len(partitions), *partitions)
    return struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + numbers + struct.pack(">i", -1)


@case("ConsumerGroupHeartbeat")
def consumer_refusals(broker: Connection, version: int, name: str) -> Replies:
    a, b = prepare(broker, name, version)
    yield "unknown group", a.beat(MemberEpoch=3)
    yield "leaves an unknown group", a.beat(MemberEpoch=-1)
    for field, value in {
        "GroupId": "",
        "InstanceId": "",
        "RackId": "",
        "MemberEpoch": -3,
        "RebalanceTimeoutMs": -1,
        "SubscribedTopicNames": None,
        "TopicPartitions": None,
        "ServerAssignor": "unknown",
    }.items():
        yield f"wrong {field}", a.join(**{field: value})
    yield "no id", a.join(MemberId="")
    yield "joined", a.join()
    yield "unknown member", b.beat(MemberEpoch=a.epoch)
    yield "unknown member leaves", b.beat(MemberEpoch=-1)
    yield "later epoch", a.beat(MemberEpoch=9)
    yield "pause of a dynamic member", a.beat(MemberEpoch=-2)
    yield "wrong pattern", a.beat(SubscribedTopicRegex="(")
    stable_member(broker, f"{name}-workers", ProtocolType="connect", GroupInstanceId="one")
    yield "no consumers", b.join(GroupId=f"{name}-workers")


@case("ConsumerGroupHeartbeat")
def consumer_reconciliation(broker: Connection, version: int, name: str) -> Replies:
    a, b = prepare(broker, name, version)
    yield "first", a.join()
    yield "acknowledged", a.acknowledge()
    epoch, both = a.epoch, a.assigned
    yield "second", b.join()
    yield "told to revoke", a.beat()
    yield "not revoked", a.beat(TopicPartitions=both)
    yield "second waits", b.acknowledge()
    yield "revoked", a.acknowledge()
    yield "the reply was lost", a.beat(MemberEpoch=epoch, TopicPartitions=a.assigned)
    yield "fenced", a.beat(MemberEpoch=epoch, TopicPartitions=both)
    yield "second gets it", b.beat()
    yield "joins again", b.join()
    yield "leaves", a.beat(MemberEpoch=-1)
    yield "second gets all", b.beat()
    yield "unsubscribes", b.beat(SubscribedTopicNames=[])


@case("ConsumerGroupHeartbeat")
def consumer_instances(broker: Connection, version: int, name: str) -> Replies:
    a, b = prepare(broker, name, version)
    yield "first", a.join(InstanceId="one")
    yield "in use", b.join(InstanceId="one")
    yield "pauses", a.beat(MemberEpoch=-2, InstanceId="one")
    yield "paused", described(broker, name)
    yield "restarted", b.join(InstanceId="one")
    yield "fenced", a.beat(MemberEpoch=b.epoch, InstanceId="one")
    yield "removed", broker.ask("LeaveGroup", 3, GroupId=name, Members=[{"GroupInstanceId": "one"}])
    yield "gone", b.beat(InstanceId="one")


@case("ConsumerGroupHeartbeat")
def consumer_offsets(broker: Connection, version: int, name: str) -> Replies:
    a, b = prepare(broker, name, version)
    first = a.join()["MemberEpoch"]
    b.join()
    a.await_partitions(1)
    a.acknowledge()
    for member, epoch in (("a", a.epoch), ("a", first), ("a", first - 1), ("a", 9), ("nobody", first), ("", -1)):
        who = {"MemberId": member, "GenerationId": epoch}
        for index in range(2):
            yield f"commit of {index} by {member} at {epoch}", commit(broker, name, name, 9, who, PartitionIndex=index)
        group = {"GroupId": name, "MemberId": member or None, "MemberEpoch": epoch, "Topics": None}
        yield f"fetch by {member} at {epoch}", broker.ask("OffsetFetch", 9, Groups=[group])
    yield "subscribed", broker.ask("OffsetDelete", 0, GroupId=name, Topics=[{"Name": name, "Partitions": [{}]}])
    yield "with members", broker.ask("DeleteGroups", 2, GroupsNames=[name])
    for each in a, b:
        each.beat(MemberEpoch=-1)
    yield "without members", commit(broker, name, name, 9)
    yield "deleted", broker.ask("DeleteGroups", 2, GroupsNames=[name])


@case("ConsumerGroupDescribe")
def consumer_descriptions(broker: Connection, version: int, name: str) -> Replies:
    a, b = prepare(broker, name)
    yield "unknown", described(broker, name, version)
    yield "no id", described(broker, "", version)
    a.join(RackId="west")
    yield "stable", described(broker, name, version)
    yield "as a classic group", broker.ask("DescribeGroups", 6, Groups=[name])
    b.join()
    a.beat()
    yield "reconciling", described(broker, name, version)
    for kind in "Consumer", "classic":
        yield f"listed as {kind}", listed(broker, name, TypesFilter=[kind])
    for each in a, b:
        each.beat(MemberEpoch=-1)
    yield "empty", listed(broker, name)
    stable_member(broker, name)
    yield "classic again", described(broker, name, version)


@case("ConsumerGroupHeartbeat")
def consumer_migration(broker: Connection, version: int, name: str) -> Replies:
    new, _ = prepare(broker, name, version)
    fields: Message = {"Protocols": [{"Name": "range", "Metadata": embedded(name)}], "GroupInstanceId": "one"}
    old = broker.ask("JoinGroup", 5, **joining(name, **fields))["MemberId"]
    who = {"GroupId": name, "MemberId": old, "GenerationId": 1}
    broker.ask("SyncGroup", 3, **who, Assignments=[{"MemberId": old, "Assignment": embedded(name, [0, 1])}])
    yield "new member", new.join()
    yield "upgraded", listed(broker, name)
    yield "old member must join", broker.ask("Heartbeat", 3, **who)
    yield "it may commit", commit(broker, name, name, 8, who)
    joined = broker.ask("JoinGroup", 9, **joining(name, old, **fields))
    yield "joined", joined
    yield "old generation", broker.ask("Heartbeat", 3, **who)
    who["GenerationId"] = joined["GenerationId"]
    yield "its share", broker.ask("SyncGroup", 3, **who)
    yield "settled", broker.ask("Heartbeat", 3, **who)
    yield "the other share", new.acknowledge()
    yield "new member leaves", new.beat(MemberEpoch=-1)
    yield "downgraded", listed(broker, name)
    yield "old member must join again", broker.ask("Heartbeat", 3, **who)
    yield "it leads", broker.ask("JoinGroup", 9, **joining(name, old, **fields))
