"""The cluster's settings under Kafka's names: from variables, a file and AlterConfigs."""

from __future__ import annotations

import json
from contextlib import closing

import pytest
from clusters import node_ports
from kafka_connection import EARLIEST, WITHIN_S, Connection, error_codes, new_topic
from kafka_protocol import batch
from nodes import KAFKA_PORT_OFFSET
from restoring import restore, run

TOPIC, BROKER = 2, 4
OWN, ONE_BROKER, ALL_BROKERS, START, DEFAULT = 1, 2, 3, 4, 5
MESSAGE_TOO_LARGE, INVALID_SESSION_TIMEOUT, INVALID_CONFIG, INVALID_REQUEST = 10, 26, 40, 42
INVALID_TRANSACTION_TIMEOUT, TOPIC_DELETION_DISABLED, MEMBER_ID_REQUIRED = 50, 73, 79
TRANSIENT = {7, 14, 15, 16, 41, 51}
DAY_MS = 86_400_000
WEEK = (str(7 * DAY_MS), DEFAULT)


def connect(cluster, node):
    cluster.await_ready(node)
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))


def ask(cluster, broker, api, version, **fields):
    """The first answer that does not tell the client to try again."""
    answers = []
    cluster.until(
        api, lambda: answers.append(broker.ask(api, version, **fields)) or not error_codes(answers[-1]) & TRANSIENT
    )
    return answers[-1]


def sources(cluster, broker, name, topic=None):
    """The values of a config with their sources, from the one in force on."""
    owner = topic or str(broker.ask("Metadata", 1, Topics=[])["ControllerId"])
    resource = {"ResourceType": TOPIC if topic else BROKER, "ResourceName": owner, "ConfigurationKeys": [name]}
    (config,) = ask(cluster, broker, "DescribeConfigs", 4, Resources=[resource], IncludeSynonyms=True)["Results"][0][
        "Configs"
    ]
    found = [(it["Value"], it["Source"]) for it in config["Synonyms"]]
    assert found[0] == (config["Value"], config["ConfigSource"])
    return found


def alter(cluster, broker, configs, owner="", **fields):
    changes = [{"Name": name, "Value": value, "ConfigOperation": int(value is None)} for name, value in configs.items()]
    resource = {"ResourceType": BROKER, "ResourceName": owner, "Configs": changes}
    return error_codes(ask(cluster, broker, "IncrementalAlterConfigs", 1, Resources=[resource], **fields))


def restart(cluster, node, environment):
    node.stop()
    node.environment = environment
    node.start()
    return connect(cluster, node)


def test_variables_and_a_file_set_defaults_that_clients_can_change(cluster):
    file = cluster.directory / "server.properties"
    file.write_bytes(b'\xef\xbb\xbfnum.partitions=9\r\nmessage.max.bytes : "500" # small\r\ndelete.topic.enable=FALSE')
    variables = {"KAFKA_CFG_NUM_PARTITIONS": "2", "KAFKA_PORT": "tcp://127.0.0.1:1", "KAFKA_MISSPELLED": "s3cr3t"}
    (node,) = cluster.start_kafka(1, ["--kafka-config", str(file)], lambda _: variables)
    cluster.until("the log names the unknown variable", lambda: "KAFKA_MISSPELLED (Kafka 4.4 has no" in node.log.read_text())
    broker, log = connect(cluster, node), node.log.read_text()
    assert "s3cr3t" not in log and " KAFKA_PORT" not in log
    assert sources(cluster, broker, "default.replication.factor") == [("1", DEFAULT)]
    assert broker.ask("CreateTopics", 7, Topics=[new_topic("t", -1)])["Topics"][0]["NumPartitions"] == 2
    broker.await_partitions("t", 2)
    assert error_codes(broker.ask("DeleteTopics", 4, TopicNames=["t"])) == {TOPIC_DELETION_DISABLED}

    assert not alter(cluster, broker, {"message.max.bytes": "900"}, ValidateOnly=True)
    assert alter(cluster, broker, {"message.max.bytes": "900", "num.partitions": "0"}) == {INVALID_CONFIG}
    assert alter(cluster, broker, {"no.such": "1"}) == {INVALID_REQUEST}
    assert broker.produce("t", batch(bytes(600)))["ErrorCode"] == MESSAGE_TOO_LARGE
    assert not alter(cluster, broker, {"message.max.bytes": "900"}) and not alter(
        cluster, broker, {"message.max.bytes": "800"}, "1"
    )
    cluster.until("the new limit holds", lambda: broker.produce("t", batch(bytes(600)))["ErrorCode"] == 0)
    expected = [("800", ONE_BROKER), ("900", ALL_BROKERS), ("500", START), ("1048588", DEFAULT)]
    assert sources(cluster, broker, "max.message.bytes", "t") == expected
    assert not alter(cluster, broker, {"message.max.bytes": None}, "1")
    assert not error_codes(
        broker.ask("AlterConfigs", 2, Resources=[{"ResourceType": BROKER, "ResourceName": "", "Configs": []}])
    )
    assert sources(cluster, broker, "message.max.bytes") == expected[2:]


def test_coordinators_follow_the_bounds_of_timeouts(cluster):
    (node,) = cluster.start_kafka(1, environment=lambda _: {"KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS": "1000"})
    broker = connect(cluster, node)

    def join(timeout_ms):
        fields = {"GroupId": "g", "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": b""}]}
        return ask(cluster, broker, "JoinGroup", 5, SessionTimeoutMs=timeout_ms, **fields)["ErrorCode"]

    def begin(timeout_ms):
        return ask(cluster, broker, "InitProducerId", 4, TransactionalId="flink", TransactionTimeoutMs=timeout_ms)[
            "ErrorCode"
        ]

    cluster.until("a short session is allowed", lambda: join(1000) == MEMBER_ID_REQUIRED)
    assert (join(999), begin(3_600_000)) == (INVALID_SESSION_TIMEOUT, INVALID_TRANSACTION_TIMEOUT)
    assert alter(cluster, broker, {"group.max.session.timeout.ms": "999"}) == {INVALID_CONFIG}
    change = ("--config", "transaction.max.timeout.ms=3600000", "--json", "--brokers", f"127.0.0.1:{node.kafka_port}")
    shown = json.loads(run(cluster, "topic", "settings", *change).stdout)
    assert shown == [{"setting": "transaction.max.timeout.ms", "value": "3600000", "source": "changed"}]
    cluster.until("a long transaction is allowed", lambda: begin(3_600_000) == 0)
    assert begin(3_600_001) == INVALID_TRANSACTION_TIMEOUT


def test_records_stay_after_a_restart_and_a_restore_without_the_setting(cluster):
    (node,) = cluster.start_kafka(1, environment=lambda _: {"KAFKA_LOG_RETENTION_HOURS": "-1"})
    broker, old, backup = connect(cluster, node), batch(b"old", times=[-20 * DAY_MS]), cluster.directory / "backup"
    broker.create_topic("kept")
    assert broker.produce("kept", old)["ErrorCode"] == 0
    broker = restart(cluster, node, {})
    assert not alter(cluster, broker, {"num.partitions": "4"})
    cluster.until("the backup is saved", lambda: node.command("snapshot", "save", str(backup)) is not None)
    broker = connect(cluster, *restore(cluster, backup, 1, node.arguments))
    broker.await_partitions("kept", 1)
    assert sources(cluster, broker, "num.partitions")[0] == ("4", ALL_BROKERS)

    broker.create_topic("witness", configs={"retention.ms": "1"})
    assert sources(cluster, broker, "retention.ms", "witness") == [("1", OWN), ("-1", START), WEEK]
    assert broker.produce("witness", old)["ErrorCode"] == 0
    cluster.until("retention has run", lambda: broker.offset("witness", EARLIEST)["Offset"] == 1)
    assert broker.offset("kept", EARLIEST)["Offset"] == 0
    assert not alter(cluster, broker, {"log.retention.ms": "1"})
    cluster.until("the existing topic follows the default", lambda: broker.offset("kept", EARLIEST)["Offset"] == 1)


@pytest.mark.full
def test_only_all_brokers_together_shorten_the_retention(cluster):
    hour = {"KAFKA_LOG_RETENTION_HOURS": "1"}
    nodes = cluster.start_kafka(3, environment=lambda index: [hour, {"KAFKA_LOG_RETENTION_HOURS": "-1"}, {}][index])
    broker = connect(cluster, nodes[0])
    cluster.until(
        "the log says so", lambda: all("the cluster has log.retention.ms=-1" in it.log.read_text() for it in nodes[::2])
    )
    assert alter(cluster, broker, {"log.retention.ms": "5"}, "1") == {INVALID_CONFIG}
    assert sources(cluster, restart(cluster, nodes[1], hour), "log.retention.ms") == [("-1", START), WEEK]
    restart(cluster, nodes[2], hour)
    cluster.until("all agree", lambda: sources(cluster, broker, "log.retention.ms")[0] == ("3600000", START))


def test_a_node_does_not_start_with_an_unreadable_retention(cluster):
    file = cluster.directory / "server.properties"
    file.write_text("# a year\nlog.retention.hours=8.760\n")
    (node,) = cluster.launch(
        node_ports(1), ["--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}", f"--kafka-config={file}"]
    )
    assert node.process.wait(WITHIN_S) == 2
    assert 'line 2: log.retention.hours: "8.760" is no whole number' in node.log.read_text()
