"""TLS, logins and the audit log on the Kafka port."""

import json
import subprocess
from contextlib import closing

import pytest
from kafka_connection import WITHIN_S, Connection, produce_request
from kafka_programs import kcat
from kafka_protocol import batch

UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, SASL_AUTHENTICATION_FAILED = 33, 34, 58
SECRET = "s3cr3t"


def connect(cluster, node):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))


def log_in(connection, user, password=SECRET):
    assert connection.ask("SaslHandshake", 1, Mechanism="PLAIN")["ErrorCode"] == 0
    return connection.ask("SaslAuthenticate", 2, AuthBytes=f"\0{user}\0{password}".encode())["ErrorCode"]


def assert_closed(connection):
    with pytest.raises(ConnectionError):
        connection.receive_frame()


def enable_users(node):
    """root and ada have the role root, and bob has none."""
    for user in "root", "ada", "bob":
        assert node.command("user", "add", f"{user}:{SECRET}")
    for user in "root", "ada":
        assert node.command("user", "grant-role", user, "root")
    assert node.command("auth", "enable")


def test_only_a_user_with_the_role_root_is_served_and_only_while_it_has_it(cluster):
    (node,) = cluster.start_kafka(1, ["--bcrypt-cost", "4", "--audit", "--log-format", "json"])
    early = connect(cluster, node)
    early.create_topic("orders")
    assert early.ask("SaslHandshake", 1, Mechanism="PLAIN")["ErrorCode"] == ILLEGAL_SASL_STATE
    enable_users(node)
    assert_closed(early)

    for api, version, fields in ("Metadata", 4, {}), ("Produce", 9, produce_request("orders", batch(b"stranger"))):
        stranger = connect(cluster, node)
        assert stranger.ask("ApiVersions", 0)["ErrorCode"] == 0
        stranger.send(api, version, **fields)
        assert_closed(stranger)
    for user, password in ("ada", "wrong"), ("bob", SECRET), ("nobody", SECRET):
        refused = connect(cluster, node)
        assert log_in(refused, user, password) == SASL_AUTHENTICATION_FAILED
        assert_closed(refused)
    scram = connect(cluster, node).ask("SaslHandshake", 1, Mechanism="SCRAM-SHA-256")
    assert (scram["ErrorCode"], scram["Mechanisms"]) == (UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])

    ada, old_client = connect(cluster, node), connect(cluster, node)
    assert log_in(ada, "ada") == 0
    assert ada.produce("orders", batch(SECRET.encode()))["BaseOffset"] == 0
    assert old_client.ask("SaslHandshake", 0, Mechanism="PLAIN")["ErrorCode"] == 0
    old_client.send_frame(f"\0root\0{SECRET}".encode())
    assert old_client.receive_frame() == b""

    ada.send("Fetch", 12, MaxWaitMs=60_000, MinBytes=1, **ada.fetch_request("orders", 1))
    assert node.command("user", "revoke-role", "ada", "root", "--user", f"root:{SECRET}")
    assert old_client.produce("orders", batch(b"later"))["BaseOffset"] == 1
    assert_closed(ada)

    log = node.log.read_text()
    lines = [json.loads(line)["fields"] for line in log.splitlines(keepends=True) if line.endswith("}\n")]
    audited = [(it["method"], it["user"], it["subject"], it["code"]) for it in lines if "subject" in it]
    assert ("CreateTopics", "", "orders", "Ok") in audited
    assert ("SaslAuthenticate", "", "bob", "SASL_AUTHENTICATION_FAILED") in audited
    assert ("Produce", "ada", "orders", "Ok") in audited
    assert SECRET not in log


def test_a_stock_client_logs_in_over_tls(cluster):
    (node,) = cluster.start_kafka(1, ["--bcrypt-cost", "4"])
    connect(cluster, node).create_topic("orders")
    enable_users(node)
    node.stop()
    node.flags["--listen-client-urls"] += f",https://127.0.0.1:{node.port + 2}"
    node.flags["--kafka-listen"] = f"127.0.0.1:{node.kafka_port}"
    node.arguments.append("--auto-tls")
    node.start()
    cluster.await_ready(node)

    (authority,) = cluster.directory.rglob("client/cert.pem")
    settings = {"security.protocol": "SASL_SSL", "ssl.ca.location": authority, "sasl.mechanism": "PLAIN"}
    settings |= {"sasl.username": "ada", "sasl.password": SECRET}
    client = [kcat(), "-b", f"127.0.0.1:{node.kafka_port}", "-t", "orders", *(f"-X{name}={it}" for name, it in settings.items())]
    subprocess.run([*client, "-P"], input=b"hello\n", timeout=WITHIN_S, check=True)

    own = [cluster.binary, "topic", "consume", "orders", "-b", f"127.0.0.1:{node.kafka_port}", "--user", f"ada:{SECRET}"]
    assert subprocess.check_output([*own, "--cacert", authority], timeout=WITHIN_S) == b"hello\n"
    plain = subprocess.run(own, capture_output=True, timeout=WITHIN_S, check=False)
    assert plain.returncode == 1 and b"--cacert" in plain.stderr
