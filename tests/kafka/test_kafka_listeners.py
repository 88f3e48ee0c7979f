"""Several listeners: each sends its clients to its own addresses, and none is a way round authentication."""

import subprocess
from contextlib import closing

import pytest
from clusters import broker_count, http, node_ports
from eventual_keys import OK
from kafka_connection import SECRET, Connection, new_topic
from nodes import KAFKA_PORT_OFFSET
from restoring import at, redis, run

UNSUPPORTED_SASL_MECHANISM, SASL_AUTHENTICATION_FAILED, LISTENER_NOT_FOUND = 33, 58, 72
# The ports that a node without Redis leaves free.
OFFSETS = {"INSIDE": KAFKA_PORT_OFFSET, "OUTSIDE": 2, "SSL": 3, "SASL_PLAINTEXT": 4, "CONTROLLER": 1}


def start(cluster, *names_of_nodes, **settings):
    ports = node_ports(len(names_of_nodes))

    def variables(index):
        port, names = ports[index], names_of_nodes[index].split()
        own = {"LISTENERS": ",".join(f"{name}://127.0.0.1:{port + OFFSETS[name]}" for name in names)}
        own["LISTENER_SECURITY_PROTOCOL_MAP"] = "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT"
        if "OUTSIDE" in names:
            own["ADVERTISED_LISTENERS"] = f"OUTSIDE://localhost:{port + OFFSETS['OUTSIDE']}"
        return {f"KAFKA_{name}": str(value) for name, value in (own | settings).items()}

    nodes = cluster.launch(ports, ("--kafka", "--bcrypt-cost", "4"), variables)
    cluster.until("all brokers are known", lambda: all(broker_count(node) == len(nodes) for node in nodes))
    return nodes


def connect(cluster, node, name, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.port + OFFSETS[name], user)))


def test_each_reply_names_the_brokers_at_the_listener_of_its_request(cluster):
    nodes = start(cluster, "CONTROLLER INSIDE OUTSIDE", "OUTSIDE INSIDE", "INSIDE")

    def check(name, host, members):
        broker, expected = connect(cluster, nodes[0], name), {(host, it.port + OFFSETS[name]) for it in members}

        def named(api, version, field, **request):
            return {(it["Host"], it["Port"]) for it in broker.ask(api, version, **request)[field]}

        cluster.until("Metadata names them", lambda: named("Metadata", 9, "Brokers", Topics=[]) == expected)
        cluster.until("DescribeCluster names them", lambda: named("DescribeCluster", 0, "Brokers") == expected)
        keys = [f"group-{number}" for number in range(64)]
        cluster.until("they coordinate", lambda: named("FindCoordinator", 4, "Coordinators", CoordinatorKeys=keys) <= expected)
        return broker

    check("INSIDE", "127.0.0.1", nodes)
    outside = check("OUTSIDE", "localhost", nodes[:2])

    def errors():
        outside.ask("CreateTopics", 7, Topics=[new_topic("orders", 6)])
        (topic,) = outside.ask("Metadata", 9, Topics=[{"Name": "orders"}], AllowAutoTopicCreation=False)["Topics"]
        return {it["ErrorCode"] for it in topic["Partitions"]}

    cluster.until("the third node leads out of reach", lambda: errors() == {0, LISTENER_NOT_FOUND})


def test_each_listener_has_its_protocol_and_none_is_open_with_authentication(cluster):
    folder = cluster.directory
    for name in "ca", "broker", "app-root":
        words = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
        words += f" -addext subjectAltName=IP:127.0.0.1 -out {name}.crt -keyout {name}.key"
        words += "" if name == "ca" else " -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
        subprocess.run(words.split(), cwd=folder, check=True, capture_output=True)
    (folder / "broker.pem").write_text((folder / "broker.key").read_text() + (folder / "broker.crt").read_text())
    (node,) = start(
        cluster,
        "INSIDE OUTSIDE SSL SASL_PLAINTEXT",
        SSL_KEYSTORE_LOCATION=folder / "broker.pem",
        SSL_TRUSTSTORE_LOCATION=folder / "ca.crt",
        SSL_CLIENT_AUTH="requested",
        SSL_PRINCIPAL_MAPPING_RULES="RULE:^CN=app-(.*)$/$1/",
        LISTENER_NAME_SASL__PLAINTEXT_SASL_ENABLED_MECHANISMS="PLAIN",
    )
    earlier = connect(cluster, node, "OUTSIDE")
    earlier.create_topic("orders")
    with pytest.raises(ConnectionError):
        connect(cluster, node, "SASL_PLAINTEXT").ask("Metadata", 9, Topics=[])
    status, refusal = http(node, "/console/api/kafka/records", b'{"name": "orders"}')
    assert status == 403 and "demands a login" in refusal
    cluster.until("the open ports are reported", lambda: "clients need no login" in node.log.read_text())
    report = next(line for line in node.log.read_text().splitlines() if "clients need no login" in line)
    assert {name for name, offset in OFFSETS.items() if f"127.0.0.1:{node.port + offset}" in report} == {"INSIDE", "OUTSIDE", "SSL"}

    for words in f"user add root:{SECRET}", "user grant-role root root", "auth enable":
        run(cluster, *words.split(), *at(node))
    for stranger in earlier, *(connect(cluster, node, name) for name in ("INSIDE", "OUTSIDE", "SASL_PLAINTEXT")):
        with pytest.raises(ConnectionError):
            stranger.ask("Metadata", 9, Topics=[])
    assert connect(cluster, node, "SASL_PLAINTEXT", "root").fetch("orders", 0)["ErrorCode"] == 0
    refused = connect(cluster, node, "SASL_PLAINTEXT").ask("SaslHandshake", 1, Mechanism="SCRAM-SHA-256")
    assert (refused["ErrorCode"], refused["Mechanisms"]) == (UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])
    listing = ["topic", "list", "-b", f"127.0.0.1:{node.port + OFFSETS['SSL']}", "--cacert", folder / "ca.crt"]
    run(cluster, *listing, code=1)
    assert "orders" in run(cluster, *listing, "--cert", folder / "app-root.crt", "--key", folder / "app-root.key").stdout


def test_a_change_of_the_redis_password_ends_its_connections_to_a_sasl_listener(cluster):
    (port,) = node_ports(1)
    listener = f"SASL_PLAINTEXT://127.0.0.1:{port + KAFKA_PORT_OFFSET}"
    flags = ("--redis", "--redis-shards", "1", "--kafka", "--kafka-listen", listener)
    (node,) = cluster.launch([port], flags)
    cluster.await_ready(node)
    admin = redis(cluster, node)
    # A user that takes any password is no login.
    assert admin.ask("ACL", "SETUSER", "default", "-acl") == OK
    with closing(Connection(node.kafka_port)) as stranger:
        assert stranger.log_in("default", "any") == SASL_AUTHENTICATION_FAILED
    admin.ask("CONFIG", "SET", "requirepass", SECRET)
    broker = cluster.cleanup.enter_context(closing(Connection(node.kafka_port, "default")))
    assert broker.ask("Metadata", 9, Topics=[])["Brokers"]
    admin.ask("CONFIG", "SET", "requirepass", "another")
    with pytest.raises(ConnectionError):
        broker.ask("Metadata", 9, Topics=[])
