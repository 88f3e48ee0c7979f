"""Long batches are written once: a partition links the files of the write-ahead log."""

import os
from contextlib import suppress
from functools import cache

import kafka_protocol
import pytest
from disks import in_loops
from restoring import at, restore, run
from tracked_topic import Topic, await_health

LONG_BYTES = 900_000
# The log has blobs only from its second segment on, and a partition flushes after 8 MiB.
BATCHES = 45


@pytest.fixture(autouse=True)
def roomy_disk(cluster):
    disk = os.statvfs(cluster.directory)
    if disk.f_bavail * disk.f_frsize < 4 << 30 or disk.f_favail < disk.f_files * 0.6:
        pytest.skip("a disk with so little room gets no blobs")


@pytest.fixture(autouse=True)
def cached_checksums(monkeypatch):
    """Python takes long for the checksum of a long batch, and each batch is read several times."""
    monkeypatch.setattr(kafka_protocol, "crc32c", cache(kafka_protocol.crc32c))


def links(node):
    """The partitions' links. The node may delete their folders during the search."""
    while True:
        with suppress(FileNotFoundError):
            return list(in_loops(node.flags["--data-dir"], "partitions/*/*.blobs/*"))


def fill(topic):
    for _ in range(BATCHES):
        topic.write(records=topic.next_batch(0, LONG_BYTES))
        topic.write()


def test_long_batches_take_their_space_once_and_survive_a_kill_a_new_layout_and_a_restore(cluster):
    (node,), backup = cluster.start_kafka(1, ("--event-loops", "1")), cluster.directory / "backup"
    topic = Topic(cluster, "long")
    fill(topic)
    cluster.until("the partition has links", lambda: len(links(node)) >= 8)
    node.kill()
    (segment,) = in_loops(node.flags["--data-dir"], "partitions/*/*.log")
    assert segment.stat().st_size - 512 * segment.stat().st_blocks > 4 * LONG_BYTES
    assert list(in_loops(node.flags["--data-dir"], "log/*.blob"))

    node.arguments = ["3" if word == "1" else word for word in node.arguments]
    node.start()
    topic.check()
    run(cluster, "snapshot", "save", backup, *at(node))
    run(cluster, "topic", "delete", "long", *at(node))
    cluster.until("the links are deleted", lambda: not links(node))
    restore(cluster, backup, 1, node.arguments)
    topic.check()


@pytest.mark.full
def test_a_damaged_link_is_never_served_and_is_replaced_from_a_peer(cluster):
    nodes = cluster.start_kafka(3)
    topic = Topic(cluster, "long")
    cluster.set_balancer("off")
    fill(topic)
    port = topic.leader_port(0)
    (leader,) = (it for it in nodes if it.kafka_port == port)
    cluster.until("the leader has flushed twice", lambda: len(links(leader)) > 12)
    oldest = min(links(leader), key=lambda it: int(it.name))
    with oldest.open("r+b") as file:
        file.seek(LONG_BYTES // 2)
        file.write(b"not the records")
    cluster.until("the link is gone", lambda: topic.check() or not oldest.exists())
    await_health(cluster, leader)
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    topic.check()
