"""Long batches are written once: a partition links the files of the write-ahead log."""

import os
import shutil
from functools import cache

import kafka_protocol
import pytest
from clusters import NO_ELECTIONS
from disks import data_directory, flip_a_bit, in_loops, leave_free, on_a_small_disk
from restoring import at, restore, run
from tracked_topic import Topic, await_health

LONG_BYTES = 900_000
BLOBS_LEVEL = 20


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
    return in_loops(data_directory(node), "partitions/*/*.blobs/*")


def fill(topic, node):
    """Writes until two flushes have ended after the first links. The node decides when it flushes, and what it links."""
    checkpoints = set()

    def has_flushed():
        topic.write(records=topic.next_batch(0, LONG_BYTES))
        topic.write()
        if len(links(node)) > 2:
            checkpoints.update(it.read_bytes() for it in in_loops(data_directory(node), "partitions/*/checkpoint"))
        return len(checkpoints) > 2

    assert any(has_flushed() for _ in range(500))


@pytest.mark.full
def test_long_batches_take_their_space_once_and_survive_a_kill_a_new_layout_and_a_restore(cluster):
    (node,), backup = cluster.start_kafka(1, ("--event-loops", "1")), cluster.directory / "backup"
    topic = Topic(cluster, "long")
    fill(topic, node)
    node.kill()
    (segment,) = in_loops(node.flags["--data-dir"], "partitions/*/*.log")
    # This frees the space that XFS allocates beyond the end of a file.
    os.truncate(segment, segment.stat().st_size)
    assert segment.stat().st_size - 512 * segment.stat().st_blocks > LONG_BYTES
    assert in_loops(node.flags["--data-dir"], "log/*.blob")

    node.arguments = ["3" if word == "1" else word for word in node.arguments]
    node.start()
    topic.check()
    run(cluster, "snapshot", "save", backup, *at(node))
    run(cluster, "topic", "delete", "long", *at(node))
    cluster.until("the links are deleted", lambda: not links(node))
    restore(cluster, backup, 1, node.arguments)
    topic.check()


@pytest.mark.full
def test_an_earlier_release_reads_the_long_batches_of_a_held_upgrade(cluster, release_below):
    earlier = release_below(BLOBS_LEVEL)
    newer, cluster.binary = cluster.binary, earlier
    (node,) = cluster.start_kafka()
    topic, arguments = Topic(cluster, "long"), node.arguments

    def switch(program, *flags):
        assert node.stop() == 0
        node.program, node.arguments = program, [*arguments, *flags]
        node.start()
        cluster.await_ready(node)

    switch(newer, "--hold-feature-level")
    # These fill more than one segment of the log.
    for _ in range(90):
        topic.write(records=topic.next_batch(0, LONG_BYTES))
    assert not links(node) and not in_loops(data_directory(node), "log/*.blob")
    switch(earlier)
    topic.check()
    switch(newer)
    fill(topic, node)
    topic.check()


@pytest.mark.full
def test_a_damaged_link_is_never_served_and_is_replaced_from_a_peer(cluster):
    nodes = cluster.start_kafka(3, NO_ELECTIONS)
    topic = Topic(cluster, "long")
    cluster.set_balancer("off")
    port = topic.leader_port(0)
    (leader,) = (it for it in nodes if it.kafka_port == port)
    fill(topic, leader)
    oldest = min(links(leader), key=lambda it: int(it.name))
    flip_a_bit(oldest, LONG_BYTES // 2)
    cluster.until("the link is gone", lambda: topic.check() or not oldest.exists())
    await_health(cluster, leader)
    leader.kill()
    leader.start()
    cluster.await_ready(leader)
    topic.check()


@pytest.mark.full
def test_a_deleted_topic_frees_its_blobs_on_a_disk_that_another_program_has_filled(cluster):
    on_a_small_disk(cluster, 2500)
    (node,) = cluster.start_kafka()
    topic, data = Topic(cluster, "long"), data_directory(node)
    fill(topic, node)
    leave_free(node, 100)
    cluster.until("the log has no blobs", lambda: not in_loops(data, "log/*.blob"))
    topic.check()
    wanted = shutil.disk_usage(data).free + len(links(node)) * LONG_BYTES
    run(cluster, "topic", "delete", "long", *at(node))
    cluster.until("the space is free", lambda: shutil.disk_usage(data).free >= wanted)
