"""The cases of `compare.py` for commits and for `__consumer_offsets`, with a reader of that topic. See `oracle_cases.py`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from kafka_connection import LATEST, Connection, error_codes, new_topic, until
from kafka_protocol import COVERED, Input, batch, batches
from oracle_cases import Replies, await_coordinator, case, commit, committed, stable_member

OFFSETS = "__consumer_offsets"
OFFSET_COMMIT_KEY, GROUP_METADATA_KEY = 1, 2


class Fields(Input):
    """A record, a key or a value. From version 4 on, a value has the flexible encoding."""

    is_flexible = False

    def signed(self) -> int:
        number = self.varint()
        return number >> 1 ^ -(number & 1)

    def length(self, layout: str = ">i") -> int:
        return self.varint() - 1 if self.is_flexible else self.number(layout)

    def text(self) -> str | None:
        count = self.length(">h")
        return None if count < 0 else self.take(count).decode()

    def part(self) -> Fields:
        return Fields(self.take(max(self.signed(), 0)))


class Monitor:
    """Reads the changes of one group, from the present end of the topic on."""

    def __init__(self, broker: Connection, group: str) -> None:
        await_coordinator(broker, group)
        self.broker, self.group = broker, group
        self.topic = broker.ask("Metadata", 12, Topics=[{"Name": OFFSETS}])["Topics"][0]
        broker.await_partitions(OFFSETS, len(self.topic["Partitions"]))
        self.positions = [
            broker.offset(OFFSETS, LATEST, partition=it)["Offset"] for it in range(len(self.topic["Partitions"]))
        ]

    def take(self, count: int = 1, version: int = 12) -> list[Any]:
        """Waits for at least so many changes."""
        found: list[Any] = []

        def has_enough() -> bool:
            found.extend(self.poll(version))
            return len(found) >= count

        until("the changes are in the topic", has_enough)
        return found

    def poll(self, version: int) -> Iterator[Any]:
        wanted = [
            {"Partition": it, "FetchOffset": at, "PartitionMaxBytes": 1 << 20} for it, at in enumerate(self.positions)
        ]
        topics = [{"Topic": OFFSETS, "TopicId": self.topic["TopicId"], "Partitions": wanted}]
        for partition in self.broker.ask("Fetch", version, MaxWaitMs=500, MinBytes=1, Topics=topics)["Responses"][0][
            "Partitions"
        ]:
            for base, covered in batches(partition["Records"] or b""):
                count, records = COVERED.unpack_from(covered)[-1], Fields(covered[COVERED.size :])
                assert base >= self.positions[partition["PartitionIndex"]]
                self.positions[partition["PartitionIndex"]] = base + count
                for record in (records.part() for _ in range(count)):
                    _attributes, _time, _offset = (record.signed() for _ in range(3))
                    key, value = record.part(), record.part()
                    if (kind := key.number(">h")) in (
                        OFFSET_COMMIT_KEY,
                        GROUP_METADATA_KEY,
                    ) and key.text() == self.group:
                        yield change(kind, key, value)


def change(kind: int, key: Fields, value: Fields) -> list[Any]:
    """The fields of a key and its value, without times and the ids of members. A tombstone has only those of its key."""
    named: list[Any] = [key.text(), key.number(">i")] if kind == OFFSET_COMMIT_KEY else ["group"]
    if not value.getvalue():
        return named
    value.is_flexible = value.number(">h") >= 4
    if kind == OFFSET_COMMIT_KEY:
        named += [value.number(">q"), value.number(">i"), value.text()]
        assert value.number(">q") > 1e12
        return named
    named += [value.text(), value.number(">i"), value.text()]
    leader, _time = value.text(), value.number(">q")
    for _ in range(value.length()):
        member = [
            value.text() == leader,
            value.text(),
            value.text(),
            value.text(),
            value.number(">i"),
            value.number(">i"),
        ]
        named.append([*member, value.take(value.length()), value.take(value.length())])
        assert not value.is_flexible or value.varint() == 0
    return named


@case("Fetch")
def offsets_topic_commits(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    monitor = Monitor(broker, name)
    for offset in 3, 7:
        commit(broker, name, name, CommittedOffset=offset)
    yield "commits", monitor.take(2, version)
    broker.ask("DeleteTopics", 5, TopicNames=[name], TimeoutMs=60_000)
    yield "deleted topic", monitor.take(1, version)


@case("DeleteGroups")
def offsets_topic_groups(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    monitor = Monitor(broker, name)
    member = stable_member(broker, name)
    commit(broker, name, name, member=member)
    # Kafka also writes a new group before its first rebalance.
    yield "stable", monitor.take(2)[-2:]
    broker.ask("LeaveGroup", 0, GroupId=name, MemberId=member["MemberId"])
    yield "empty", monitor.take()
    broker.ask("DeleteGroups", version, GroupsNames=[name])
    yield "deleted", monitor.take(2)


@case("DeleteRecords")
def offsets_topic_refusals(broker: Connection, version: int, name: str) -> Replies:
    yield "internal", Monitor(broker, name).topic["IsInternal"]
    yield "produce", broker.produce(OFFSETS, batch(b"a"))["ErrorCode"]
    yield "create", sorted(error_codes(broker.ask("CreateTopics", 7, Topics=[new_topic(OFFSETS)])))
    topics = [{"Name": OFFSETS, "Partitions": [{"PartitionIndex": 0, "Offset": 0}]}]
    yield "trim", sorted(error_codes(broker.ask("DeleteRecords", version, Topics=topics, TimeoutMs=60_000)))
    yield "beyond the end", broker.fetch(OFFSETS, 1 << 60)["ErrorCode"]


@case("OffsetCommit")
def commit_for_a_young_topic(broker: Connection, version: int, name: str) -> Replies:
    member = stable_member(broker, name)
    broker.create_topic(f"{name}-other")
    broker.ask("DeleteTopics", 5, TopicNames=[f"{name}-other"], TimeoutMs=60_000)
    broker.create_topic(name, 2)
    yield "commit", commit(broker, name, name, version, member, CommittedLeaderEpoch=1)
    yield "stored", committed(broker, name, name)
