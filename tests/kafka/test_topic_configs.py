"""The effects of topic configs. `oracle_configs.py` compares their names, defaults and ranges with Apache Kafka's."""

from contextlib import closing
from functools import partial
from itertools import product

import pytest
from kafka_connection import EARLIEST, LATEST, Connection
from kafka_protocol import TIME, batch, batches
from oracle_configs import DAY_MS, change, codecs, described, outcome
from restoring import at, run
from running_programs import addresses, committed_records
from tracked_topic import Topic

TIMED_OUT, TOO_LARGE, NOT_ENOUGH_REPLICAS, INVALID_TIMESTAMP, INVALID_CONFIG, INVALID_RECORD = 7, 10, 19, 32, 40, 87
OUT_OF_RANGE = 1
CODECS = ("uncompressed", "gzip", "snappy", "lz4", "zstd")


@pytest.fixture
def broker(cluster):
    (node,) = cluster.start_kafka(1)
    with closing(Connection(node.kafka_port)) as connection:
        yield connection


def test_a_topic_stores_batches_in_its_codec_and_librdkafka_reads_them(cluster, broker):
    long = " ".join(map(str, range(30_000)))
    batches = batch(b"a", long.encode()), batch(b"b" * 5000, attributes=1)
    for number, codec in enumerate(CODECS):
        broker.create_topic(codec, configs={"compression.type": codec, "compression.gzip.level": "1"})
        assert [broker.produce(codec, it)["BaseOffset"] for it in batches] == [0, 2]
        assert codecs(broker, codec) == [number] * 2
    assert [it.value for it in committed_records(addresses(cluster.nodes), *CODECS)] == ["a", long, "b" * 5000] * len(CODECS)
    assert broker.produce("uncompressed", batch(bytes(2 << 20), attributes=1))["ErrorCode"] == TOO_LARGE


def test_a_feed_writes_in_the_codec_of_its_topic(cluster, broker):
    endpoints = at(cluster.nodes[0])
    broker.create_topic("changes", configs={"compression.type": "gzip"})
    run(cluster, "feed", "create", "--keyspace", "etcd", "--prefix", "a", "--topic", "changes", *endpoints)
    run(cluster, "put", "a", "1", *endpoints)
    cluster.until("the change arrives", lambda: broker.offset("changes", LATEST)["Offset"] > 0)
    assert set(codecs(broker, "changes")) == {CODECS.index("gzip")}


def test_the_replicas_of_the_largest_topic_can_be_throttled(broker):
    broker.create_topic("orders")
    replicas = ",".join(f"{partition}:{node}" for partition in range(1024) for node in (1, 2, 3))
    for name in ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas"):
        assert change(broker, "orders", name, replicas) == 0
        assert described(broker, "orders")[name]["Value"] == replicas


def test_a_production_topic_works_on_one_node_and_names_each_bad_record(broker):
    configs = {f"message.timestamp.{side}.max.ms": str(3 * DAY_MS) for side in ("before", "after")}
    configs |= {"cleanup.policy": "compact", "min.insync.replicas": "2", "preallocate": "true", "segment.index.bytes": "1000"}
    broker.create_topic("orders", configs=configs)
    shown = described(broker, "orders")
    assert {key: shown[key]["Value"] for key in configs} == configs
    assert change(broker, "orders", "remote.storage.enable", "true") == INVALID_CONFIG

    untimely = batch(b"a", b"b", b"c", times=[-9 * DAY_MS, 0, 9 * DAY_MS])
    assert outcome(broker.produce("orders", untimely)) == (INVALID_TIMESTAMP, [0, 2])
    assert outcome(broker.produce("orders", batch(b"a", b"b", key=None))) == (INVALID_RECORD, [0, 1])
    assert broker.produce("orders", batch(b"without a time", times=[-1 - TIME]))["BaseOffset"] == 0
    broker.create_topic("stamped", configs=configs | {"message.timestamp.type": "LogAppendTime"})
    assert outcome(broker.produce("stamped", untimely)) == (0, [])


def test_a_replay_of_old_events_is_not_deleted_on_arrival(cluster, broker):
    broker.create_topic("replay")
    broker.create_topic("witness", configs={"retention.ms": "1"})
    assert broker.produce("replay", batch(b"old", times=[-20 * DAY_MS]))["ErrorCode"] == 0
    # The second deletion shows that retention has checked all partitions since the old record arrived.
    for end in (1, 2):
        assert broker.produce("witness", batch(b"a", times=[-DAY_MS]))["ErrorCode"] == 0
        cluster.until("the witness is deleted", lambda end=end: broker.offset("witness", EARLIEST)["Offset"] == end)
    assert broker.offset("replay", EARLIEST)["Offset"] == 0


def test_a_stored_record_with_a_timestamp_in_microseconds_expires(cluster, broker):
    broker.create_topic("orders")
    for time in (TIME * 1000, 0):
        assert broker.produce("orders", batch(b"a", times=[time]))["ErrorCode"] == 0
    assert change(broker, "orders", "retention.ms", "100") == 0
    cluster.until("the records are deleted", lambda: broker.offset("orders", EARLIEST)["Offset"] == 2)


@pytest.mark.full
def test_a_timestamp_in_microseconds_keeps_its_records_until_an_upgrade_is_final(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(15)
    nodes = cluster.start_kafka(3)
    cluster.await_balance()
    # Each batch fills a segment. All have the same key, and all but the third are a day old.
    old, far = (batch(bytes(600_000), times=[time]) for time in (-DAY_MS, TIME * 1000))
    keeps_all = {"segment.bytes": str(1 << 20), "retention.ms": "-1", "min.compaction.lag.ms": "1", "min.cleanable.dirty.ratio": "0"}
    deleted, compacted = (Topic(cluster, name, 6, configs=keeps_all) for name in ("deleted", "compacted"))
    for topic, partition, records in product((deleted, compacted), range(6), (old, old, far, old, old)):
        topic.at_leader(partition, partial(Connection.produce, topic=topic.name, records=records, partition=partition))

    def upgrade(node):
        node.stop()
        node.program, node.arguments = newer, [*node.arguments, "--hold-feature-level"]
        node.start()
        cluster.await_ready(node)

    def first_offsets(topic):
        def first(partition):
            start = topic.at_leader(partition, lambda it: it.offset(topic.name, EARLIEST, partition=partition))["Offset"]
            fetched = topic.at_leader(partition, lambda it: it.fetch(topic.name, start, Partition=partition), OUT_OF_RANGE)
            # The count of records is the header's last field. Compaction may leave an empty batch.
            return next((offset for offset, covered in batches(fetched["Records"] or b"") if any(covered[36:40])), start)

        return {first(partition) for partition in range(6)}

    upgrade(nodes[0])
    for topic, key, value in (deleted, "retention.ms", "1"), (compacted, "cleanup.policy", "compact"):
        topic.await_leaders(nodes)
        topic.ask(topic.any_port, lambda it, words=(topic.name, key, value): {"ErrorCode": change(it, *words)})
        # One entry removes all that is due, so the first change shows the leader's verdict.
        cluster.until("the old records are gone", lambda topic=topic: 0 not in first_offsets(topic))
    assert (first_offsets(deleted), first_offsets(compacted)) == ({2}, {1})
    for node in nodes[1:]:
        upgrade(node)
        cluster.until("all replicas agree", lambda: (first_offsets(deleted), first_offsets(compacted)) == ({2}, {1}))
    cluster.until("the upgrade is final", lambda: nodes[0].command("upgrade", "finalize") is not None)
    cluster.until("the timestamp is ignored", lambda: (first_offsets(deleted), first_offsets(compacted)) == ({5}, {3}))


@pytest.mark.full
def test_three_in_sync_replicas_are_demanded_only_with_acks_all(cluster):
    *_, last = cluster.start_kafka(3)
    topic = Topic(cluster, "orders", configs={"min.insync.replicas": "3"})
    topic.write()
    last.kill()

    def is_refused():
        code = topic.at_leader(0, lambda it: it.produce("orders", batch(b"a")), TIMED_OUT, NOT_ENOUGH_REPLICAS)["ErrorCode"]
        assert code != 0
        return code == NOT_ENOUGH_REPLICAS

    def end():
        return topic.at_leader(0, lambda it: it.offset("orders", LATEST))["Offset"]

    cluster.until("the node counts as down", is_refused)
    before = end()
    assert not is_refused() or end() == before
    topic.at_leader(0, lambda it: it.produce("orders", batch(b"b"), acks=1))
    last.start()
    topic.at_leader(0, lambda it: it.produce("orders", batch(b"c")))
