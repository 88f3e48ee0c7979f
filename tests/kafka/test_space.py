"""The space of records comes back: by compaction on a full disk, and without deleted files that stay open."""

import os
from contextlib import suppress
from functools import cache
from pathlib import Path

import kafka_protocol
import pytest
from disks import data_directory, in_loops, leave_free, on_a_small_disk
from doctor_findings import await_findings
from kafka_connection import LATEST
from kafka_protocol import batch, batches
from restoring import at, run
from tracked_topic import COVERED, Topic

pytestmark = pytest.mark.full
MIB = 1 << 20
VALUE = bytes(900_000)


@pytest.fixture(autouse=True)
def cached_checksums(monkeypatch):
    """Python takes long for the checksum of a long batch, and the same batches are written again and again."""
    monkeypatch.setattr(kafka_protocol, "crc32c", cache(kafka_protocol.crc32c))


def put(topic, key):
    """Returns the offset, and the batch as a fetch has it."""
    records = batch(VALUE, key=key.encode())
    return topic.at_leader(0, lambda it: it.produce(topic.name, records))["BaseOffset"], records[COVERED:]


def read(topic):
    """The batches by their offsets."""
    found, end = {}, topic.at_leader(0, lambda it: it.offset(topic.name, LATEST))["Offset"]
    while (offset := max(found, default=-1) + 1) < end:
        found.update(batches(topic.at_leader(0, lambda it, offset=offset: it.fetch(topic.name, offset))["Records"]))
    return found


def segment_mib(node):
    total = 0
    for path in in_loops(data_directory(node), "partitions/*/*.log"):
        with suppress(FileNotFoundError):
            total += path.stat().st_size
    return total / MIB


def deleted_open_files(node):
    names = []
    for link in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            names.append(os.readlink(link))
    return [it for it in names if it.startswith(str(node.flags["--data-dir"])) and it.endswith("(deleted)")]


def test_a_compaction_frees_a_full_disk_that_has_less_room_than_its_live_records(cluster):
    on_a_small_disk(cluster, 1400)
    (node,) = cluster.start_kafka()
    # With this ratio, only the first segment is compacted while the disk has room.
    configs = {"cleanup.policy": "compact", "segment.bytes": str(10 * MIB), "min.cleanable.dirty.ratio": "1"}
    topic, live = Topic(cluster, "prices", configs=configs), {}
    for number in range(40):
        live.update([put(topic, f"cold-{number}")])
        for _ in range(10):
            last = put(topic, "hot")
        cluster.until("the first segment is compacted", lambda number=number: number != 1 or 1 not in read(topic))
    live.update([last])
    cluster.until("the records are in segments", lambda: segment_mib(node) > 360)

    # An eighth of the reserve is 32 MiB.
    leave_free(node, 20)
    findings = await_findings(cluster.binary, node, {"disk-full": [node], "compaction-stuck": [node]})
    details = {it["kind"]: it["details"] for it in findings}
    assert details["disk-full"][0].startswith("topic/prices takes 3"), details
    assert details["compaction-stuck"][0].startswith("topic/prices, partition 0, on n1 needs 1"), details

    leave_free(node, 40)
    cluster.until("the space is free", lambda: segment_mib(node) < 60)
    await_findings(cluster.binary, node, {})
    live.update([put(topic, "new")])
    assert live.items() <= read(topic).items()


def test_compaction_retention_a_move_and_a_deletion_leave_no_file(cluster):
    nodes = cluster.start_kafka(3)
    cluster.set_balancer("off")
    topic = Topic(cluster, "prices", replicas=1, configs={"cleanup.policy": "compact,delete", "retention.ms": "-1"})
    (first,) = (it for it in nodes if it.kafka_port == topic.leader_port(0))

    def await_space(what, mib, of=nodes):
        cluster.until(f"{what} frees its space", lambda: sum(map(segment_mib, of)) <= mib)
        cluster.until(f"{what} leaves no file open", lambda: not any(map(deleted_open_files, nodes)))

    # The default of `segment.bytes` is far more than this.
    for _ in range(100):
        end, _ = put(topic, "key")
    cluster.until("the first segment is compacted", lambda: 0 not in read(topic))
    await_space("a compaction", 30)
    before = read(topic)
    cluster.set_balancer("on")
    run(cluster, "shards", "drain", first.name, "--wait", *at(first))
    await_space("a move", 0, [first])
    assert read(topic) == before
    run(cluster, "topic", "delete-records", topic.name, "--partition", 0, "--before-offset", end + 1, *at(first))
    await_space("a trim", 0)
    for _ in range(40):
        put(topic, "key")
    run(cluster, "topic", "delete", topic.name, *at(first))
    await_space("a deletion", 0)
