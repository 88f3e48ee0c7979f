"""Long entries, overload, repairs and a full topic leave the cluster what it needs to live."""

import json
import random
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from clusters import NO_ELECTIONS, http
from disks import data_directory, free_space_as_documented, leave_free, on_a_small_disk, replace_disk
from kafka_connection import Connection
from kafka_protocol import batch
from nodes import WITHIN_S, leader_of
from restoring import at, await_ranges, b64, etcd, redis, run, try_etcd
from tracked_topic import Topic

MIB = 1 << 20
DISK_MIB, RESERVE_MIB = 1024, 256
ONE_DATA_LOOP = ("--event-loops", "1")
SLOW_REPAIRS = ("--repair-mib-per-second", "1")
KAFKA_STORAGE_ERROR = 56


def stored_mib(node):
    return node.metric('quorate_keyspace_size_bytes{keyspace="kafka"}') / MIB


@pytest.mark.full
def test_a_long_entry_causes_no_election_and_a_paused_leader_is_replaced(cluster):
    nodes = cluster.start_kafka(3, ("--redis", *ONE_DATA_LOOP))
    cluster.await_balance()
    # The partitions share the loop of the Redis shard, and their epochs show each election.
    topic = Topic(cluster, "neighbour", 6)
    topic.await_leaders(nodes)
    cluster.settle_leaders()
    client, count = redis(cluster, nodes[0]), 200_000
    for first in range(0, count, 10_000):
        client.ask("SADD", "{a}all", *range(first, first + 10_000))
    epochs, leader = [topic.epoch(it) for it in range(6)], leader_of(nodes)

    assert cluster.connect(leader).ask("SUNIONSTORE", "{a}copy", "{a}all") == count
    cluster.until("all replicas have the copy", lambda: all(it.metric("quorate_shard_keys") == 2 for it in nodes))
    assert ([topic.epoch(it) for it in range(6)], leader_of(nodes)) == (epochs, leader)

    leader.pause()
    assert redis(cluster, next(it for it in nodes if it is not leader)).ask("SCARD", "{a}copy") == count


def test_a_flood_of_puts_refuses_no_renewal_and_no_probe(cluster):
    node, *_ = cluster.start(3, NO_ELECTIONS)
    lease = etcd(cluster, node, "lease/grant", TTL=600)["ID"]
    load = ("--clients", 30_000, "--conns", 16, "--seconds", 1, "--json", f"--timeout={WITHIN_S}")

    def has_flooded():
        # The generator gives up if it cannot connect within two seconds.
        print(figures := node.command("bench", "put", *map(str, load)))
        return figures is not None

    with ThreadPoolExecutor() as pool:
        flood = pool.submit(cluster.until, "the flood has run", has_flooded)
        while not flood.done():
            _, renewal = http(node, "/v3/lease/keepalive", json.dumps({"ID": lease}).encode())
            assert '"TTL":"600"' in renewal or "timed out" in renewal
            assert "too many requests" not in http(node, "/readyz?verbose")[1]
    flood.result()


def test_a_backup_keeps_to_the_rate_limit(cluster):
    (node,) = cluster.start(1, SLOW_REPAIRS)
    for number in range(4):
        etcd(cluster, node, "kv/put", key=b64(number), value=b64encode(random.randbytes(MIB)).decode())
    began = time.monotonic()
    run(cluster, "snapshot", "save", cluster.directory / "backup", *at(node))
    assert time.monotonic() - began > 3
    assert node.metric("quorate_repair_bytes_total") > 4 * MIB


def test_the_snapshot_for_a_new_disk_keeps_to_the_rate_limit(cluster):
    *others, replaced = cluster.start(3, ("--redis", "--snapshot-count", "1", *SLOW_REPAIRS))
    client = redis(cluster, others[0])
    for number in range(64):
        client.ask("SET", number, random.randbytes(MIB // 16))
    cluster.until("all replicas have the keys", lambda: all(it.metric("quorate_shard_keys") == 64 for it in cluster.nodes))
    cluster.until("the logs are compacted", lambda: all(it.command("defrag") is not None for it in others))
    began = time.monotonic()
    # A follower that fell behind may have had a snapshot already.
    before = {it: it.metric("quorate_repair_bytes_total") for it in others}
    replace_disk(replaced)
    cluster.await_ready(replaced)
    cluster.until("the replica is whole", lambda: replaced.metric("quorate_shard_keys") == 64)
    sent_mib = max(it.metric("quorate_repair_bytes_total") - before[it] for it in others) / MIB
    assert 2 < sent_mib < time.monotonic() - began + 1


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.full)])
def test_etcd_goes_on_beside_a_topic_that_has_filled_the_disk(cluster, shards):
    on_a_small_disk(cluster, DISK_MIB)
    (node,) = cluster.start_kafka(1, ("--shards", str(shards), *ONE_DATA_LOOP))
    if shards:
        await_ranges(cluster, node, shards, 1)
    records = batch(random.randbytes(MIB // 2))
    with closing(Connection(node.kafka_port)) as broker:
        broker.create_topic("large")
        for _ in range(RESERVE_MIB):
            broker.produce("large", records)

        def on_the_full_disk(what, condition):
            def holds():
                # Flushes and the logs take and release space at their own pace.
                leave_free(node, RESERVE_MIB - 8)
                return node.metric("quorate_disk_is_full") == 1 and condition() and node.metric("quorate_disk_is_full") == 1

            cluster.until(what, holds)

        def put_with_a_lease():
            lease = try_etcd(node, "lease/grant", TTL=600)
            return lease and try_etcd(node, "kv/put", key=b64("key"), lease=lease["ID"])

        on_the_full_disk("the topic is refused", lambda: broker.produce("large", records)["ErrorCode"] == KAFKA_STORAGE_ERROR)
        on_the_full_disk("the alarm is raised", lambda: "NOSPACE" in (node.command("alarm", "list") or ""))
        on_the_full_disk("etcd takes a lease and a put", put_with_a_lease)
        broker.ask("DeleteTopics", 5, TopicNames=["large"], TimeoutMs=WITHIN_S * 1000)
    cluster.until("the alarm ends", lambda: node.command("alarm", "list") == "")


@pytest.mark.full
def test_a_follower_leaves_root_its_space_and_catches_up_later(cluster):
    on_a_small_disk(cluster, 2 * DISK_MIB)
    full, *_ = cluster.start_kafka(3, ONE_DATA_LOOP)
    topic, records = Topic(cluster, "large", configs={}), batch(random.randbytes(MIB // 2))

    def produce(mib):
        for _ in range(2 * mib):
            topic.at_leader(0, lambda it: it.produce(topic.name, records))

    produce(128)
    leave_free(full, RESERVE_MIB - 8)
    cluster.until("the disk is full", lambda: full.metric("quorate_disk_is_full") == 1)
    produce(RESERVE_MIB)
    assert stored_mib(full) < 128 + RESERVE_MIB // 2
    assert try_etcd(full, "kv/put", key=b64("key"))

    (data_directory(full) / "other").unlink()
    cluster.until("the follower catches up", lambda: stored_mib(full) >= 128 + RESERVE_MIB)


@pytest.mark.full
def test_the_runbook_frees_the_disk_of_a_stopped_follower(cluster):
    on_a_small_disk(cluster, DISK_MIB)
    full, other, _ = cluster.start(3, ("--redis", *ONE_DATA_LOOP))
    client, count = redis(cluster, other), 128
    for number in range(count):
        client.ask("SET", f"cache:{number}", random.randbytes(MIB))
    etcd(cluster, other, "kv/put", key=b64("old/key"))
    cluster.until("the keys are in files", lambda: full.metric("quorate_shard_keys") == count and full.command("defrag"))
    leave_free(full, RESERVE_MIB - 8)
    cluster.until("the disk is full", lambda: full.metric("quorate_disk_is_full") == 1)
    cluster.until("the node only follows", lambda: full.metric("quorate_shards_led") == 0)
    mark_mib = RESERVE_MIB * 3 // 4
    leave_free(full, mark_mib - 4)
    cluster.until("the node has seen that", lambda: full.metric("quorate_disk_free_bytes") < mark_mib * MIB)

    free_space_as_documented(cluster, full)
    cluster.until("the disk has room", lambda: full.metric("quorate_disk_is_full") == 0)
