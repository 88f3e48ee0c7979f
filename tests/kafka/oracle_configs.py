"""The cases of `compare.py` for topic configs. The names come from each broker's own list, so no config is left out."""

from __future__ import annotations

import random

from kafka_connection import LATEST, Connection, new_topic
from kafka_protocol import TIME, Message, batch, batches
from oracle_cases import APPEND, SET, SUBTRACT, TOPIC, Replies, await_config, case

DAY_MS = 86_400_000
# Each config is offered each of these values.
NUMBERS = (-131073, -131072, -3, -2, -1, 0, 1, 3, 4, 9, 10, 17, 18, 22, 23, 2**20 - 1, 2**20, 2**31 - 9, 2**31 - 1, 2**31, 2**63)
VALUES = (
    *map(str, NUMBERS),
    *("", " +05 ", "0.50", "1e-4", "1.5", "soon", "true", " FALSE", "LogAppendTime", "createtime"),
    *("uncompressed", "gzip", "snappy", "lz4", "zstd", "producer", "none", "GZIP"),
    *("compact", "compact, delete", "delete,delete", "delete,", "*", "0:1, 1:2", "0:1,", "0:1,0:1", "0:1,*", "0:"),
)


def described(broker: Connection, topic: str, version: int = 4) -> dict[str, Message]:
    resource = {"ResourceType": TOPIC, "ResourceName": topic, "ConfigurationKeys": None}
    (result,) = broker.ask("DescribeConfigs", version, Resources=[resource], IncludeSynonyms=True)["Results"]
    return {config["Name"]: config for config in result["Configs"]}


def change(broker: Connection, topic: str, key: str, value: str | None, operation: int = SET) -> int:
    """The error code of one change."""
    changes = [{"Name": key, "ConfigOperation": operation, "Value": value}]
    resource = {"ResourceType": TOPIC, "ResourceName": topic, "Configs": changes}
    return broker.ask("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"][0]["ErrorCode"]


def codecs(broker: Connection, topic: str) -> list[int]:
    """The compression of each stored batch."""
    return [covered[1] & 7 for _, covered in batches(broker.fetch(topic, 0)["Records"])]


def outcome(answer: Message) -> tuple[int, list[int]]:
    """The error code for a batch, and the records that the answer names."""
    return answer["ErrorCode"], [error["BatchIndex"] for error in answer.get("RecordErrors", ())]


@case("DescribeConfigs")
def every_config(broker: Connection, version: int, name: str) -> Replies:
    broker.create_topic(name)
    defaults = described(broker, name, version)
    yield "defaults", defaults
    broker.create_topic(f"{name}-set", configs={key: config["Value"] for key, config in defaults.items()})
    yield "set", described(broker, f"{name}-set", version)


@case("IncrementalAlterConfigs")
def every_value(broker: Connection, _version: int, name: str) -> Replies:
    broker.create_topic(name)
    for key in [*described(broker, name), "internal.segment.bytes", "message.format.version"]:
        topics = [new_topic(f"{name}-{index}", 1, {key: value}) for index, value in enumerate(VALUES)]
        results = {topic["Name"]: topic for topic in broker.ask("CreateTopics", 7, Topics=topics, validateOnly=True)["Topics"]}
        for topic, value in zip(topics, VALUES):
            result = results[topic["Name"]]
            yield f"{key}={value}", result["ErrorCode"] or [each["Value"] for each in result["Configs"] if each["Name"] == key]


@case("DescribeConfigs")
def config_spellings(broker: Connection, version: int, name: str) -> Replies:
    """Tools such as Terraform compare the described value with the declared one."""
    configs = {"flush.ms": " +05 ", "preallocate": " FALSE", "cleanup.policy": "delete, compact"}
    for index, ratio in enumerate(("0.50", "1", "0", "0.001", "0.0001")):
        configs["min.cleanable.dirty.ratio"] = ratio
        broker.create_topic(f"{name}-{index}", configs=configs)
        found = described(broker, f"{name}-{index}", version)
        yield ratio, {key: found[key]["Value"] for key in configs}


@case("IncrementalAlterConfigs")
def config_lists(broker: Connection, _version: int, name: str) -> Replies:
    throttled = "leader.replication.throttled.replicas"
    broker.create_topic(name, configs={"min.compaction.lag.ms": "10"})
    yield "lags that cross", change(broker, name, "max.compaction.lag.ms", "9")
    yield "first item", change(broker, name, throttled, "0:1", APPEND)
    yield "more items", change(broker, name, throttled, "0:1,0:2", APPEND)
    yield "no policy", change(broker, name, "cleanup.policy", "delete", SUBTRACT)
    assert change(broker, name, "retention.ms", "7000000") == 0
    await_config(broker, name, "retention.ms", "7000000")
    found = described(broker, name)
    yield "result", [found[key]["Value"] for key in (throttled, "cleanup.policy")]


@case("Produce")
def topic_codecs(broker: Connection, version: int, name: str) -> Replies:
    for codec in ("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"):
        topic = f"{name}-{codec}"
        broker.create_topic(topic, configs={"compression.type": codec, "max.message.bytes": "1000"})
        for label, records in {
            "plain": batch(b"a", b"b"),
            "gzip": batch(b"c", b"d", attributes=1),
            "too large as sent": batch(b"e" * 2000),
            "too large when plain": batch(b"e" * 2000, attributes=1),
            "too large when compressed": batch(random.Random(0).randbytes(927)),
        }.items():
            yield f"{codec}, {label}", outcome(broker.produce(topic, records, version))
        yield f"{codec}, stored", (codecs(broker, topic), broker.offset(topic, LATEST)["Offset"])
        yield f"{codec}, old consumer", broker.fetch(topic, 0, version=9)["ErrorCode"]


@case("Produce")
def bad_records(broker: Connection, version: int, name: str) -> Replies:
    bounds = {f"message.timestamp.{side}.max.ms": str(3 * DAY_MS) for side in ("before", "after")}
    for kind, configs in {
        "bounded": bounds,
        "stamped": bounds | {"message.timestamp.type": "LogAppendTime"},
        "compacted": bounds | {"cleanup.policy": "compact"},
        "small": {"max.decompressed.message.bytes": "20", "min.insync.replicas": "2", **bounds},
    }.items():
        topic = f"{name}-{kind}"
        broker.create_topic(topic, configs=configs)
        for attributes in (0, 1):
            for label, records in {
                "early and late": batch(b"a", b"b", b"c", times=[-9 * DAY_MS, 0, 9 * DAY_MS], attributes=attributes),
                "no time": batch(b"a", times=[-1 - TIME], attributes=attributes),
                "no keys": batch(b"a", b"b", key=None, times=[0, 9 * DAY_MS], attributes=attributes),
                **{f"{size} bytes": batch(b"a" * size, attributes=attributes) for size in (10, 11, 12)},
            }.items():
                yield f"{kind}, {label}, codec {attributes}", outcome(broker.produce(topic, records, version))
