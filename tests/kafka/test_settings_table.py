"""The table of broker settings, against Kafka's own list and against a file like the one that comes with Kafka."""

import json
import os
import re
import subprocess

import pytest
from kafka_programs import HERE, java
from local_cluster import ROOT

TABLE = ROOT / "crates" / "kafka" / "api" / "src" / "properties" / "settings.txt"
UNKNOWN = "Kafka 4.4 has no such setting"
# Kafka reads these outside the list of KafkaConfig.
UNLISTED = {
    "super.users",
    "allow.everyone.if.no.acl.found",
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
}
STOCK_TEXT = """process.roles=broker,controller node.id=1 controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093 inter.broker.listener.name=PLAINTEXT controller.listener.names=CONTROLLER
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3 num.io.threads=8 socket.send.buffer.bytes=102400 socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600 log.dirs=/tmp/kraft-combined-logs num.partitions=1 num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1 share.coordinator.state.topic.replication.factor=1 share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1 log.retention.hours=168 log.segment.bytes=1073741824
log.retention.check.interval.ms=300000"""
STOCK = STOCK_TEXT.split()


def findings(cluster, lines, variables=None):
    """The findings of `quorate config check`, by the names of the settings."""
    file = cluster.directory / "server.properties"
    file.write_text("\n".join(lines))
    command = [cluster.binary, "config", "check", file, "--json", "--variables", "--", "--data-dir", cluster.directory / "data"]
    done = subprocess.run(command, env=os.environ | (variables or {}), capture_output=True, text=True, check=False)
    report = json.loads(done.stdout)
    assert report["error"] is None and report["is_accepted"] == (done.returncode == 0)
    assert len(report["settings"]) == len({it["name"] for it in report["settings"]})
    return {it["name"]: it for it in report["settings"] if it["source"] != "flag"}


def refused(found):
    return {name: it["line"] for name, it in found.items() if it["verdict"] == "refused"}


def test_the_stock_settings_start_and_a_refusal_names_its_line(cluster):
    found = findings(cluster, STOCK)
    assert len(found) == len(STOCK) and not refused(found) and UNKNOWN not in str(found)
    bad = ["create.topic.policy.class.name=com.example.Rules", "listener.name.plaintext.max.connections=0", "num.partitions=many"]
    variables = {"KAFKA_TLS_CLIENT_AUTH": "required", "KAFKA_TOPIC_OF_AN_APPLICATION": "orders"}
    lines = {line.partition("=")[0]: number for number, line in enumerate(bad, len(STOCK) + 1)}
    assert refused(findings(cluster, STOCK + bad, variables)) == lines | {"KAFKA_TLS_CLIENT_AUTH": None}


@pytest.mark.full
def test_the_table_has_each_setting_of_kafka_and_takes_its_default(cluster):
    listed = subprocess.run(java(str(HERE / "apache" / "BrokerSettings.java")), capture_output=True, text=True, check=True)
    defaults = dict(line.split("=", 1) for line in listed.stdout.splitlines())
    of_kafka = TABLE.read_text().partition("# The variables of the images")[0]
    rows = {word.partition("=")[0] for line in of_kafka.splitlines() if line.startswith(" ") for word in line.split()}
    assert {row for row in rows if not any(re.fullmatch(row.replace("*", ".*"), name) for name in defaults)} == UNLISTED

    # A default that names Kerberos is no mechanism that works here.
    for prefix in "", "listener.name.sasl_ssl.", "listener.name.outside.scram-sha-256.":
        found = findings(cluster, [f"{prefix}{name}={value}" for name, value in defaults.items() if value and value != "GSSAPI"])
        assert not refused(found)
        found = findings(cluster, [f"{prefix}{name}=" for name in defaults])
        assert len(found) == len(defaults) and UNKNOWN not in str(found)
