"""The compose files of Kafka's images give the cluster that Kafka gives, or stop the node."""

from __future__ import annotations

import json
import shutil
import subprocess
from contextlib import closing

import pytest
from compose_files import FILES, services_of
from kafka_connection import WITHIN_S, Connection, error_codes, new_topic, until
from kafka_programs import java
from kafka_protocol import batch
from restoring import at, run

TOPIC, PARTITIONS = "orders", 4
TOPIC_ALREADY_EXISTS, TOPIC_DELETION_DISABLED = 36, 73
RECORDS = [(number % PARTITIONS, b"acknowledged-%02d" % number) for number in range(12)]
BY_STYLE = {file.stem: file for file in FILES}


def ask(port, api, version, **fields):
    """The answer on a new connection; None if the port is closed."""
    try:
        with closing(Connection(port)) as connection:
            return connection.ask(api, version, **fields)
    except OSError:
        return None


def port_of(service):
    return next(iter(service.advertised.values()))[1]


def partitions_at(broker):
    """Each partition with the port of its leader, if it has one."""
    metadata = ask(port_of(broker), "Metadata", 9, Topics=[{"Name": TOPIC}], AllowAutoTopicCreation=False)
    ports = {it["NodeId"]: it["Port"] for it in metadata["Brokers"]}
    return {it["PartitionIndex"]: ports.get(it["LeaderId"]) for it in metadata["Topics"][0]["Partitions"]}


def at_leader(broker, partition, request):
    """The first answer without an error from the leader that `broker` names."""
    answers = []

    def is_answered():
        if port := partitions_at(broker).get(partition):
            with closing(Connection(port)) as leader:
                answers.append(request(leader))
        return answers and not answers[-1]["ErrorCode"]

    until(f"the leader of partition {partition} answers", is_answered)
    return answers[-1]


def await_brokers(services, wait):
    """Waits until each listener of each broker names the brokers of the file, with their ids and addresses."""
    brokers = [it for it in services if it.advertised]
    for broker in brokers:
        for listener, (_, port) in broker.advertised.items():
            expected = broker.cluster_id, {it.id: it.advertised[listener] for it in brokers}

            def seen(port=port):
                answer = ask(port, "Metadata", 9, Topics=[])
                return answer and (answer["ClusterId"], {it["NodeId"]: (it["Host"], it["Port"]) for it in answer["Brokers"]})

            wait(f"{broker.name} names {expected}", lambda seen=seen, expected=expected: seen() == expected)
    return brokers


def write_records(brokers):
    def is_created():
        answer = ask(port_of(brokers[0]), "CreateTopics", 7, Topics=[new_topic(TOPIC, PARTITIONS)], timeoutMs=WITHIN_S * 1000)
        return error_codes(answer) <= {TOPIC_ALREADY_EXISTS}

    until("the topic exists", is_created)
    for number, (partition, value) in enumerate(RECORDS):
        at_leader(brokers[number % len(brokers)], partition, lambda it, p=partition, v=value: it.produce(TOPIC, batch(v), partition=p))


def await_records(brokers):
    for partition, value in RECORDS:

        def is_read(partition=partition, value=value):
            return value in at_leader(brokers[-1], partition, lambda it: it.fetch(TOPIC, 0, Partition=partition))["Records"]

        until(f"{value} is read", is_read)


def check(services, wait):
    """What must hold for Kafka and for Quorate."""
    brokers = await_brokers(services, wait)
    write_records(brokers)
    await_records(brokers)
    (quorum,) = ask(port_of(brokers[0]), "DescribeQuorum", 1, Topics=[{"TopicName": "__cluster_metadata", "Partitions": [{}]}])["Topics"]
    controllers = [it for it in services if "controller" in it.settings["process.roles"]]
    assert {it["ReplicaId"] for it in quorum["Partitions"][0]["CurrentVoters"]} == {it.id for it in controllers}
    if any(it.settings.get("delete.topic.enable") == "false" for it in controllers):

        def is_protected():
            ask(port_of(brokers[0]), "CreateTopics", 7, Topics=[new_topic("spare")], timeoutMs=WITHIN_S * 1000)
            answer = ask(port_of(brokers[0]), "DeleteTopics", 4, TopicNames=["spare"], TimeoutMs=WITHIN_S * 1000)
            return error_codes(answer) == {TOPIC_DELETION_DISABLED}

        wait("the controllers' setting holds", is_protected)
    return brokers


def start(cluster, service):
    """Starts a service as the image does, whose own data directory is a variable."""
    for folder in service.settings["log.dirs"].split(","):
        (cluster.directory / folder / "lost+found").mkdir(parents=True, exist_ok=True)
    variables = {"QUORATE_KAFKA": "true", "QUORATE_DATA_DIR": str(cluster.directory / "containers" / service.name)}
    if service.settings["process.roles"] == "broker":
        variables["QUORATE_LISTEN_PEER_URLS"] = f"http://127.0.0.1:{service.port + 1}"
    return cluster.launch_without_flags(service.port, variables | service.variables)


def start_file(cluster, style):
    services = services_of(BY_STYLE[style], cluster.directory)
    return services, [start(cluster, it) for it in services]


def refusal(node, words):
    return node.process.wait(WITHIN_S) != 0 and words in node.log.read_text()


@pytest.mark.parametrize("style", [it if it == "confluent" else pytest.param(it, marks=pytest.mark.full) for it in BY_STYLE])
def test_a_compose_file_gives_one_cluster_whose_data_is_in_the_volumes(cluster, style):
    services, nodes = start_file(cluster, style)
    brokers = check(services, cluster.until)
    for node in nodes:
        node.kill()
    assert not (cluster.directory / "containers").exists()
    for node in nodes:
        node.start()
    await_records(await_brokers(brokers, cluster.until))


@pytest.mark.full
@pytest.mark.parametrize("style", BY_STYLE)
def test_apache_kafka_gives_the_same_cluster(cluster, style):
    services = services_of(BY_STYLE[style], cluster.directory)
    for service in services:
        file, settings = cluster.directory / f"{service.name}.properties", service.settings | {"log.cleaner.dedupe.buffer.size": 2 << 20}
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        subprocess.run(java("kafka.tools.StorageTool", "format", "-t", service.cluster_id, "-c", str(file)), check=True, capture_output=True)
    for service in services:
        with (cluster.directory / f"{service.name}.log").open("wb") as log:
            command = java("kafka.Kafka", str(cluster.directory / f"{service.name}.properties"))
            cluster.cleanup.callback(cluster.cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).kill)
    check(services, until)


@pytest.mark.full
def test_controllers_keep_no_records_and_a_broker_returns_with_an_empty_volume(cluster):
    services, nodes = start_file(cluster, "apache-isolated")
    brokers = await_brokers(services, cluster.until)
    write_records(brokers)

    def is_on_brokers():
        (topic,) = ask(port_of(brokers[0]), "Metadata", 9, Topics=[{"Name": TOPIC}])["Topics"]
        return all(sorted(it["IsrNodes"]) == [4, 5, 6] for it in topic["Partitions"])

    def retention():
        resource = {"ResourceType": 2, "ResourceName": TOPIC, "ConfigurationKeys": ["retention.ms"]}
        return [it["Value"] for it in ask(port_of(brokers[0]), "DescribeConfigs", 4, Resources=[resource])["Results"][0]["Configs"]]

    cluster.until("the brokers have all replicas", is_on_brokers)
    cluster.until("their retention holds", lambda: retention() == [str(72 * 3_600_000)])
    nodes[-1].kill()
    shutil.rmtree(services[-1].volume)
    nodes[-1].start()
    await_records(await_brokers(services, cluster.until))
    assert len(json.loads(run(cluster, "member", "list", "--json", *at(nodes[0])).stdout)) == len(services)


@pytest.mark.full
def test_a_broker_of_another_cluster_or_with_a_taken_id_does_not_start(cluster):
    first, second = services_of(BY_STYLE["confluent"], cluster.directory)
    start(cluster, first)
    await_brokers([first], cluster.until)
    own = second.variables
    second.variables = own | {"CLUSTER_ID": "another"}
    assert refusal(start(cluster, second), "has another CLUSTER_ID")
    second.variables = own | {"KAFKA_LOG_CLEANER_ENABLE": "false"}
    assert refusal(start(cluster, second), "KAFKA_LOG_CLEANER_ENABLE: compaction")
    # With this list, only the cluster knows that the id is taken.
    servers = own["KAFKA_CONTROLLER_QUORUM_VOTERS"].partition("@")[2]
    second.variables = own | {"KAFKA_NODE_ID": "1", "QUORATE_NAME": "twin", "KAFKA_CONTROLLER_QUORUM_VOTERS": ""}
    second.variables["KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"] = servers
    assert refusal(start(cluster, second), "node.id is 1, but the broker at")


def test_a_broker_with_a_refused_setting_starts_no_cluster_while_its_controller_is_down(cluster):
    _, second = services_of(BY_STYLE["confluent"], cluster.directory)
    partition = second.volume / "disks" / "b" / "orders-0"
    second.variables["KAFKA_LOG_CLEANER_ENABLE"] = "false"
    partition.mkdir(parents=True)
    (partition / f"{0:020}.log").write_bytes(batch(b"of Kafka"))
    node = start(cluster, second)
    assert refusal(node, "KAFKA_LOG_CLEANER_ENABLE: compaction") and refusal(node, "has Kafka's own records")


@pytest.mark.full
def test_a_broker_of_the_last_release_keeps_its_data_and_its_cluster(cluster, last_release):
    newer, cluster.binary = cluster.binary, last_release
    service = services_of(BY_STYLE["apache-three"], cluster.directory)[1]
    service.variables["QUORATE_LISTEN_PEER_URLS"] = f"http://127.0.0.1:{service.port + 1}"
    node = start(cluster, service)
    cluster.until("it is a broker", lambda: ask(port_of(service), "Metadata", 9, Topics=[]))
    write_records([service])
    before = ask(port_of(service), "Metadata", 9, Topics=[])
    assert node.stop() == 0
    cluster.binary = node.program = newer
    node.start()
    cluster.until("it is a broker again", lambda: ask(port_of(service), "Metadata", 9, Topics=[]) == before)
    await_records([service])

    def is_listed():
        said = subprocess.run([newer, "doctor", *at(node)], capture_output=True, text=True, check=False).stdout
        return "KAFKA_CONTROLLER_QUORUM_VOTERS" in said and "KAFKA_LOG_DIRS" in said

    cluster.until("doctor lists the settings", is_listed)
    assert node.command("upgrade", "adopt", "foreign-settings") is None
