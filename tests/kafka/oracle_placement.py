"""The requests that `compare.py` sends about placement, elections, the quorum and pages of partitions. Each broker has the id 1."""

from __future__ import annotations

from typing import Any

from kafka_connection import Connection, new_topic
from kafka_protocol import Message
from oracle_cases import Replies, case, fill

INVALID_BROKERS = {"empty": [], "twice": [1, 1], "unknown broker": [9], "negative": [-1]}
METADATA_LOG = "__cluster_metadata"


def assigned_topic(name: str, brokers: dict[int, list[int]]) -> Message:
    return new_topic(name, -1) | {"Assignments": [{"PartitionIndex": index, "BrokerIds": it} for index, it in brokers.items()]}


def reassignment(name: str, brokers: dict[int, Any]) -> Message:
    return {"Topics": [{"Name": name, "Partitions": [{"PartitionIndex": index, "Replicas": it} for index, it in brokers.items()]}]}


@case("CreateTopics")
def assigned_topics(broker: Connection, version: int, name: str) -> Replies:
    good = assigned_topic(name, {1: [1], 0: [1]})
    for label, topic in {
        **{label: assigned_topic(name, {0: brokers}) for label, brokers in INVALID_BROKERS.items()},
        "gap": assigned_topic(name, {0: [1], 2: [1]}),
        "with partitions": good | {"NumPartitions": 2},
        "with a factor": good | {"ReplicationFactor": 1},
        "good": good,
    }.items():
        yield label, broker.ask("CreateTopics", version, Topics=[topic])["Topics"][0] | {"Configs": None}


@case("CreatePartitions")
def assigned_partitions(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    for label, lists in ({label: [it] for label, it in INVALID_BROKERS.items()} | {"too many": [[1], [1]], "good": [[1]]}).items():
        topic = {"Name": name, "Count": 2, "Assignments": [{"BrokerIds": it} for it in lists]}
        yield label, broker.ask("CreatePartitions", version, Topics=[topic], TimeoutMs=60_000)


@case("AlterPartitionReassignments")
def reassignments(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name, 2)
    for label, request in {
        **{label: reassignment(name, {0: brokers}) for label, brokers in INVALID_BROKERS.items()},
        "unknown topic": reassignment(f"{name}-no", {0: [1]}),
        "mixed": reassignment(name, {0: [1], 1: None, 2: [1], -1: None}),
        "cancel after the end": reassignment(name, {0: None}),
        "same count": reassignment(name, {0: [1]}) | {"AllowReplicationFactorChange": False},
        "nothing": {},
    }.items():
        yield label, broker.ask("AlterPartitionReassignments", version, **request)


@case("ListPartitionReassignments")
def listed_reassignments(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    yield "all", broker.ask("ListPartitionReassignments", version)
    topics = [{"Name": it, "PartitionIndexes": [0, 1]} for it in (name, f"{name}-no")]
    yield "named", broker.ask("ListPartitionReassignments", version, Topics=topics)


@case("ElectLeaders")
def elections(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    topics = [{"Topic": it, "Partitions": [0, 1]} for it in (name, f"{name}-no")]
    for kind in (0, 1, 2):
        yield f"type {kind}", broker.ask("ElectLeaders", version, ElectionType=kind, TopicPartitions=topics)
    results = broker.ask("ElectLeaders", version, TopicPartitions=None)["ReplicaElectionResults"]
    yield "all", [it for it in results if it["Topic"] == name]


@case("DescribeQuorum")
def quorum(broker: Connection, version: int, _: str) -> Replies:
    for topic, index in ((METADATA_LOG, 0), (METADATA_LOG, 1), ("other", 0)):
        reply = broker.ask("DescribeQuorum", version, Topics=[{"TopicName": topic, "Partitions": [{"PartitionIndex": index}]}])
        for partition in (it for each in reply["Topics"] for it in each["Partitions"]):
            partition["HighWatermark"] = partition["HighWatermark"] > 0
            for voter in partition["CurrentVoters"]:
                voter |= {field: value > 0 for field, value in voter.items() if isinstance(value, int)}
        yield f"{topic} {index}", reply


@case("DescribeTopicPartitions")
def pages(broker: Connection, version: int, name: str) -> Replies:
    first, missing, last = (f"{name}-{it}" for it in "abc")
    broker.create_topic(first, 3)
    broker.create_topic(last, 2)

    def page(topics: list[str], limit: int = 100, cursor: tuple[str, int] | None = None) -> Message:
        start = cursor and {"TopicName": cursor[0], "PartitionIndex": cursor[1]}
        names = [{"Name": it} for it in topics]
        return broker.ask("DescribeTopicPartitions", version, Topics=names, ResponsePartitionLimit=limit, Cursor=start)

    for limit in (0, 2, 3, 4, 5):
        yield f"limit {limit}", page([last, first, missing, first], limit)
    for cursor in ((first, 2), (first, 9), (last, 0), (first, -1), ("other", 0)):
        yield f"from {cursor}", page([first, last], cursor=cursor)
    yield "all", page([], 3, (first, 1))
    yield "invalid name", page(["a b"])


@case("DescribeLogDirs")
def sizes(broker: Connection, version: int, name: str) -> Replies:
    fill(broker, name)
    (topic,) = broker.ask("DescribeLogDirs", version, Topics=[{"Topic": name, "Partitions": [0, 1]}])["Results"][0]["Topics"]
    yield "bytes", sorted(it["PartitionSize"] for it in topic["Partitions"])


@case("AlterReplicaLogDirs")
def directories(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    own = broker.ask("DescribeLogDirs", 4, Topics=[])["Results"][0]["LogDir"]
    for label, path, index in (("same", own, 0), ("unknown", "/unknown", 0), ("no replica", own, 1)):
        moves = [{"Path": path, "Topics": [{"Name": name, "Partitions": [index]}]}]
        yield label, broker.ask("AlterReplicaLogDirs", version, Dirs=moves)
