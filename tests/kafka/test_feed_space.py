"""The steps of docs/operate/space.md free a full disk behind a feed with any backlog, and the feed loses no change."""

import os
import random
import re
import shutil
from base64 import b64encode

import pytest
from disks import data_directory, free_space_as_documented, on_a_small_disk
from feed_consumer import feeds
from kafka_protocol import COVERED, batches
from restoring import b64, etcd, run, try_etcd
from tracked_topic import Topic

pytestmark = pytest.mark.full
MIB = 1 << 20
# The garbage outweighs the topic and one more file of the log.
DISK_MIB, RESERVE_MIB, GARBAGE_MIB = 1536, 256, 280
KEYS_PER_TXN = 64


def fill_the_disk(cluster, backlog_mib, key_count, free_mib):
    """Starts a node with a full disk, on which the deletion of `old/` gives a feed this backlog. Returns the node and the topic."""
    on_a_small_disk(cluster, DISK_MIB)
    (node,) = cluster.start_kafka(1, ["--redis"])
    # The topic has this padding twice for each deleted key. The history compresses it, except in its index, which has a key for each 4 KiB.
    padding = "x" * (backlog_mib * MIB // key_count // 2)
    for first in range(0, key_count, KEYS_PER_TXN):
        keys = (f"old/{first + it}/{padding}" for it in range(KEYS_PER_TXN))
        etcd(cluster, node, "kv/txn", success=[{"request_put": {"key": b64(key)}} for key in keys])
    for number in range(GARBAGE_MIB):
        etcd(cluster, node, "kv/put", key=b64(f"old/large-{number}"), value=b64encode(random.randbytes(MIB)).decode())
    topic = Topic(cluster, "changes")
    create = ("feed", "create", "--keyspace", "etcd", "--prefix", "old/", "--topic", topic.name)
    cluster.until("the feed runs", lambda: node.command(*create) or feeds(node).get(topic.name, {}).get("state") == "running")
    etcd(cluster, node, "kv/put", key=b64("old/delivered"))
    cluster.until("the data is in files", lambda: node.command("defrag"))
    with (data_directory(node) / "other").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(file.name).free - free_mib * MIB)
    cluster.until("the alarm is raised", lambda: "NOSPACE" in (node.command("alarm", "list") or ""))
    return node, topic


class Consumer:
    def __init__(self, topic):
        self.topic, self.offset, self.numbers = topic, 0, []

    def read_to_the_end(self):
        """Returns the numbers of all keys so far, in order."""
        while records := self.topic.at_leader(0, lambda it: it.fetch(self.topic.name, self.offset))["Records"]:
            for base, covered in batches(records):
                self.numbers += map(int, re.findall(rb'"key":"old/(\d+)/', covered))
                self.offset = base + COVERED.unpack_from(covered)[1] + 1
        return sorted(self.numbers)


def test_a_backlog_that_fits_half_of_the_reserve_needs_no_further_step(cluster):
    backlog_mib, key_count = 24, 1536
    node, topic = fill_the_disk(cluster, backlog_mib, key_count, RESERVE_MIB - 4)
    free_space_as_documented(cluster, node)
    assert Consumer(topic).read_to_the_end() == list(range(key_count))


def test_a_longer_backlog_passes_through_the_topic_in_parts(cluster):
    backlog_mib, key_count = 40, 20_480
    node, topic = fill_the_disk(cluster, backlog_mib, key_count, RESERVE_MIB // 2)
    revision = int(etcd(cluster, node, "kv/deleterange", key=b64("old/"), range_end=b64("old0"))["header"]["revision"])

    def is_compacted_in_part():
        assert node.command("compact", str(revision)) is None
        return try_etcd(node, "kv/range", key=b64("any"), revision=revision - 2) is None

    cluster.until("the delivered history is compacted", is_compacted_in_part)
    consumer = Consumer(topic)

    def consume_and_trim():
        count = len(consumer.read_to_the_end())
        where = ("--partition", 0, "--before-offset", consumer.offset, "-b", f"127.0.0.1:{node.kafka_port}")
        run(cluster, "topic", "delete-records", topic.name, *where)
        return count >= key_count and node.command("put", "new", "v")

    cluster.until("the backlog is delivered, and the disk has space", consume_and_trim)
    assert consumer.read_to_the_end() == list(range(key_count))
