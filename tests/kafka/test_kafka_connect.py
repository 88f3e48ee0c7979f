"""Kafka Connect in distributed mode. Its source declares compressed topics, as Debezium's users do."""

import json
import subprocess
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest
from kafka_connection import WITHIN_S
from kafka_programs import HERE, JAVA_OPTIONS, jars, required
from kafka_protocol import batches
from local_cluster import free_base_port
from running_programs import Program, addresses, committed_records
from tracked_topic import Topic

# Each topic is named after its codec, which has this number in a batch.
CODECS = {"gzip": 1, "snappy": 2, "lz4": 3, "zstd": 4}
CONTROL = 0x20


def start_worker(cluster, port):
    classes, properties = cluster.directory / "classes", cluster.directory / "worker.properties"
    source = HERE / "connect/Numbers.java"
    subprocess.run([required("javac"), "-proc:none", "-cp", f"{jars()}/*", "-d", classes, source], check=True)
    (classes / "META-INF/services").mkdir(parents=True)
    (classes / "META-INF/services/org.apache.kafka.connect.source.SourceConnector").write_text("Numbers\n")
    settings = {
        "bootstrap.servers": addresses(cluster.nodes),
        "listeners": f"http://127.0.0.1:{port}",
        "group.id": "connect",
        "plugin.discovery": "service_load",
        "exactly.once.source.support": "enabled",
        "scheduled.rebalance.max.delay.ms": 0,
        **{f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter" for part in ("key", "value")},
        **{f"{store}.storage.topic": f"connect-{store}" for store in ("config", "offset", "status")},
    }
    properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    main = "org.apache.kafka.connect.cli.ConnectDistributed"
    return Program(cluster, "connect", [required("java"), *JAVA_OPTIONS, "-cp", f"{classes}:{jars()}/*", main, properties])


def rest(port, method, path, body=None):
    """The worker's answer about the connector. It is empty while the worker starts or rebalances."""
    with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=WITHIN_S)) as worker:
        worker.request(method, f"/connectors/numbers/{path}", body and json.dumps(body), {"Content-Type": "application/json"})
        answer = worker.getresponse()
        assert answer.status != 400, answer.read()
        if answer.status < 300:
            return json.load(answer)
    return {}


@pytest.mark.full
def test_a_source_creates_compressed_topics_and_writes_each_record_once_through_kills(cluster):
    nodes, port, reached = cluster.start_kafka(3), free_base_port(1), [0]
    worker = start_worker(cluster, port)
    connector = {
        "connector.class": "Numbers",
        "targets": ",".join(CODECS),
        "topic.creation.groups": ",".join(CODECS),
        "topic.creation.default.partitions": "2",
        "topic.creation.default.replication.factor": "3",
        "topic.creation.default.cleanup.policy": "compact",
        **{f"topic.creation.{codec}.include": codec for codec in CODECS},
        **{f"topic.creation.{codec}.compression.type": codec for codec in CODECS},
    }
    worker.until("the connector is created", lambda: rest(port, "PUT", "config", connector))

    def note_offset():
        tasks = rest(port, "GET", "status").get("tasks", ())
        assert all(task["state"] != "FAILED" for task in tasks), tasks
        offsets = [it["offset"]["next"] for it in rest(port, "GET", "offsets").get("offsets", ())]
        reached.extend(offsets)
        return offsets

    def await_progress():
        worker.until("the source has an offset", note_offset)
        before = reached[-1]
        worker.until("the source goes on", lambda: note_offset() and reached[-1] >= before + 100)

    await_progress()
    topics = [Topic(cluster, codec) for codec in CODECS]
    leader_port = topics[0].at_leader(0, lambda it: {"ErrorCode": 0, "port": it.port})["port"]
    next(node for node in nodes if node.kafka_port == leader_port).kill()
    await_progress()
    worker.restart()
    await_progress()
    worker.kill()

    # The markers of the last transaction may be in flight.
    def numbers(topic):
        return sorted(int(it.value) for it in committed_records(f"127.0.0.1:{topic.any_port()}", topic.name))[: reached[-1]]

    for topic in topics:
        cluster.until("all is committed", lambda it=topic: numbers(it) == list(range(reached[-1])))
        assert len(topic.metadata()["Partitions"]) == 2
        stored = topic.at_leader(0, lambda it, name=topic.name: it.fetch(name, 0))["Records"]
        assert {covered[1] & 7 for _, covered in batches(stored) if not covered[1] & CONTROL} == {CODECS[topic.name]}
