"""TLS, logins, ACLs and the audit log on the Kafka port."""

import json
import subprocess
from contextlib import closing

import pytest
from clusters import NO_ELECTIONS, http
from kafka_connection import SECRET, WITHIN_S, Connection, error_codes, produce_request
from kafka_programs import HERE, java, kcat, python_clients
from kafka_protocol import batch, specification
from nodes import KAFKA_PORT_OFFSET
from oracle_access import ALTER, CLUSTER, DENY, READ, TOPIC, acl, create, requests, transaction_requests, upsertion
from restoring import at, restore, run
from scram_client import scram

TOPIC_REFUSED, GROUP_REFUSED, CLUSTER_REFUSED, TRANSACTION_REFUSED = 29, 30, 31, 53
UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, SASL_AUTHENTICATION_FAILED = 33, 34, 58
FLAGS = ("--bcrypt-cost", "4", "--audit", "--log-format", "json")
ROOT = ("--user", f"root:{SECRET}")


def connect(cluster, node, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port, user)))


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


def own(cluster, node, user, words, code=0):
    """The output of a command of `quorate` for Kafka's port."""
    done = run(cluster, *words.split(), "-b", f"127.0.0.1:{node.kafka_port}", "--user", f"{user}:{SECRET}", code=code)
    return done.stderr if code else done.stdout


def audited(node):
    lines = [json.loads(line)["fields"] for line in node.log.read_text().splitlines(keepends=True) if line.endswith("}\n")]
    return [(it["method"], it["user"], it["subject"], it["code"]) for it in lines if "subject" in it]


def test_a_client_is_served_only_while_its_login_is_valid(cluster):
    (node,) = cluster.start_kafka(1, FLAGS)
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
    for user, password in ("ada", "wrong"), ("nobody", SECRET):
        refused = connect(cluster, node)
        assert refused.log_in(user, password) == SASL_AUTHENTICATION_FAILED
        assert_closed(refused)
    other = connect(cluster, node).ask("SaslHandshake", 1, Mechanism="GSSAPI")
    assert (other["ErrorCode"], other["Mechanisms"]) == (UNSUPPORTED_SASL_MECHANISM, ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])

    (salt, iterations), refusal = scram(connect(cluster, node), "ada", "wrong")
    decoy, same = (scram(connect(cluster, node), "nobody") for _ in range(2))
    assert refusal and decoy == same and (len(decoy[0][0]), decoy[0][1], decoy[1]) == (len(salt), iterations, refusal)

    ada, old_plain, old_scram = (connect(cluster, node) for _ in range(3))
    assert not scram(ada, "ada", bits=512)[1] and not scram(old_scram, "root", version=0)[1]
    assert old_plain.ask("SaslHandshake", 0, Mechanism="PLAIN")["ErrorCode"] == 0
    old_plain.send_frame(f"\0root\0{SECRET}".encode())
    assert old_plain.receive_frame() == b""
    assert [it.produce("orders", batch(SECRET.encode()))["BaseOffset"] for it in (ada, old_plain, old_scram)] == [0, 1, 2]

    def change_password():
        command = [cluster.binary, "user", "passwd", "ada", "--interactive=false", *at(node), *ROOT]
        subprocess.run(command, input=b"changed-password\n", timeout=WITHIN_S, check=True)

    ada.send("Fetch", 12, MaxWaitMs=60_000, MinBytes=1, **ada.fetch_request("orders", 3))
    assert scram(connect(cluster, node), "ada", meanwhile=change_password)[1]
    assert_closed(ada)
    assert scram(connect(cluster, node), "ada")[1]
    ada = connect(cluster, node)
    assert not scram(ada, "ada", "changed-password")[1]
    assert node.command("user", "delete", "ada", *ROOT)
    assert_closed(ada)
    assert scram(connect(cluster, node), "ada", "changed-password")[1]

    assert ("CreateTopics", "", "orders", "Ok") in audited(node)
    assert ("SaslAuthenticate", "", '"(unknown)"', "SASL_AUTHENTICATION_FAILED") in audited(node)
    assert ("Produce", "ada", "orders", "Ok") in audited(node)
    assert SECRET not in node.log.read_text()
    node.stop()
    assert not any(b"changed-password" in file.read_bytes() for file in cluster.directory.rglob("*") if file.is_file())


def test_a_user_without_acls_can_do_nothing_and_sees_no_name(cluster):
    (node,) = cluster.start_kafka(1, FLAGS)
    enable_users(node)
    root, bob = connect(cluster, node, "root"), connect(cluster, node, "bob")
    cluster.until("groups have a coordinator", lambda: not root.ask("OffsetFetch", 7, GroupId="any", Topics=None)["ErrorCode"])
    create(root, "payroll")
    served = {it["ApiKey"]: it["MaxVersion"] for it in bob.ask("ApiVersions", 0)["ApiKeys"]}
    for api, fields in requests("payroll", root.topic_ids["payroll"]).items():
        reply = bob.ask(api, served.pop(specification(f"{api}Request")["apiKey"]), **fields)
        assert error_codes(reply) in ({TOPIC_REFUSED}, {GROUP_REFUSED}, {CLUSTER_REFUSED}), (api, reply)
    for api, fields in transaction_requests("payroll").items():
        reply = bob.ask(api, served.pop(specification(f"{api}Request")["apiKey"]), **fields)
        assert error_codes(reply) in ({TOPIC_REFUSED}, {TRANSACTION_REFUSED}), (api, reply)
    # The consumer protocol needs the schemas in Kafka's jar, so test_consumer_protocol.py checks its two APIs.
    del served[68], served[69]
    open_to_all = "ApiVersions", "SaslHandshake", "SaslAuthenticate", "DescribeCluster", "ListGroups", "ListTransactions"
    assert set(served) == {specification(f"{api}Request")["apiKey"] for api in open_to_all}
    assert not bob.ask("ListGroups", 5)["Groups"] and not bob.ask("Metadata", 12, Topics=None)["Topics"]
    assert ("DeleteTopics", "bob", "payroll", "TOPIC_AUTHORIZATION_FAILED") in audited(node)

    def shown(user, path):
        _, login = http(node, "/v3/auth/authenticate", json.dumps({"name": user, "password": SECRET}).encode())
        return http(node, f"/v3/shards/{path}", b"{}", {"Authorization": json.loads(login)["token"]})[1]

    cluster.until("the topic is surveyed", lambda: "topic/payroll" in shown("root", "health"))
    for path in "health", "topology", "partitions":
        assert "topic/payroll" in shown("root", path)
    for text in *(shown("bob", path) for path in ("health", "topology", "partitions")), http(node, "/metrics")[1]:
        assert "payroll" not in text and "topic/#" in text


def test_a_change_counts_on_every_node_once_it_is_answered(cluster):
    nodes = cluster.start_kafka(3, (*FLAGS, *NO_ELECTIONS))
    cluster.set_balancer("off")
    enable_users(nodes[0])
    own(cluster, nodes[0], "root", "topic create shop-orders")
    assert "quorate acl add" in own(cluster, nodes[1], "bob", "topic produce shop-orders first", code=1)
    for useless in "shop-*", "* --prefix":
        assert "match no topic" in own(cluster, nodes[0], "root", f"acl add bob --deny read --topic {useless}", code=2)
    own(cluster, nodes[0], "root", "acl add bob --allow read,write --topic shop- --prefix --host 127.0.0.0/8")
    own(cluster, nodes[1], "bob", "topic produce shop-orders first --mechanism scram-sha-512")
    assert own(cluster, nodes[2], "bob", "topic consume shop-orders --mechanism plain") == "first\n"
    assert own(cluster, nodes[1], "root", "acl list --topic shop-orders").count("topic prefix") == 2

    root, readers = connect(cluster, nodes[0], "root"), [connect(cluster, node, "bob") for node in nodes]
    for reader in readers:
        reader.send("Fetch", 12, MaxWaitMs=60_000, MinBytes=1, **reader.fetch_request("shop-orders", 1))
    assert not error_codes(root.ask("CreateAcls", 3, Creations=[acl(TOPIC, "*", READ, "*", DENY)]))
    assert all(connect(cluster, node, "bob").fetch("shop-orders", 0)["ErrorCode"] == TOPIC_REFUSED for node in nodes)
    own(cluster, nodes[0], "root", "topic produce shop-orders second")
    # The leader's fetch has waited. The others were sent to it, unless they began late.
    waited = [reader.receive()["Responses"][0]["Partitions"][0] for reader in readers]
    assert all(it["ErrorCode"] and not it["Records"] for it in waited), waited
    own(cluster, nodes[1], "root", "acl delete * --deny read")
    assert own(cluster, nodes[2], "bob", "topic consume shop-orders") == "first\nsecond\n"
    assert ("CreateAcls", "root", '"User:*" "*" Deny:Read "Topic:Literal:*"', "Ok") in audited(nodes[0])

    # An administrator by ACL can change its own credential, and none of a user with a role.
    assert not error_codes(root.ask("CreateAcls", 3, Creations=[acl(CLUSTER, "kafka-cluster", ALTER, "bob")]))
    reply = readers[0].ask("AlterUserScramCredentials", 0, Upsertions=[upsertion(user, 1, "new") for user in ("bob", "root")])
    assert {it["User"]: it["ErrorCode"] for it in reply["Results"]} == {"bob": 0, "root": CLUSTER_REFUSED}
    assert_closed(readers[1])
    assert scram(connect(cluster, nodes[2]), "bob")[1] and not scram(connect(cluster, nodes[2]), "bob", "new")[1]


@pytest.mark.full
def test_an_older_user_is_told_what_to_do_and_access_survives_restore_and_recovery(cluster):
    (node,) = cluster.start(1, FLAGS)
    assert node.command("user", "add", f"old:{SECRET}")
    node.stop()
    node.arguments += ["--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)]
    node.start()
    cluster.await_ready(node)
    enable_users(node)
    assert "quorate user passwd" in own(cluster, node, "old", "topic list", code=1)
    own(cluster, node, "old", "topic list --mechanism plain")
    for topic in "orders", "payroll":
        own(cluster, node, "root", f"topic create {topic}")
    acls = own(cluster, node, "root", "acl add bob --allow describe --topic orders")

    def check(node):
        cluster.await_ready(node)
        assert own(cluster, node, "root", "acl list") == acls
        assert own(cluster, node, "bob", "topic list").split()[3::3] == ["orders"]

    run(cluster, "snapshot", "save", cluster.directory / "backup", *at(node), *ROOT)
    node.kill()
    run(cluster, "recover", "--data-dir", node.flags["--data-dir"], "--yes")
    node.start()
    check(node)
    restore(cluster, cluster.directory / "backup", 1, node.arguments)
    check(cluster.nodes[0])


@pytest.mark.full
def test_a_member_that_waits_for_a_rebalance_loses_its_access(cluster):
    (node,) = cluster.start_kafka(1, FLAGS)
    enable_users(node)
    own(cluster, node, "root", "acl add bob --allow read --group billing")
    root, bob = connect(cluster, node, "root"), connect(cluster, node, "bob")
    join = {"GroupId": "billing", "SessionTimeoutMs": 600_000, "ProtocolType": "other", "Protocols": [{"Name": "range"}]}
    cluster.until("root has joined", lambda: not root.ask("JoinGroup", 0, **join)["ErrorCode"])
    bob.send("JoinGroup", 0, **join)
    cluster.until("bob waits", lambda: "PreparingRebalance" in own(cluster, node, "bob", "group describe billing"))
    assert "billing" in own(cluster, node, "bob", "group list")
    assert "GROUP_AUTHORIZATION_FAILED" in own(cluster, node, "bob", "group delete billing", code=1)
    own(cluster, node, "root", "acl delete bob")
    assert bob.receive()["ErrorCode"] == GROUP_REFUSED
    assert "billing" not in own(cluster, node, "bob", "group list")


def test_stock_clients_manage_and_obey_acls(cluster):
    (node,) = cluster.start_kafka(1, FLAGS)
    enable_users(node)
    application = [python_clients(), HERE / "applications/access_app.py", f"127.0.0.1:{node.kafka_port}", SECRET]
    subprocess.run(application, timeout=WITHIN_S, check=True)


@pytest.mark.full
def test_the_tools_of_kafka_manage_acls_and_credentials(cluster):
    (node,) = cluster.start_kafka(1, FLAGS)
    enable_users(node)

    def tool(user, name, words):
        login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{SECRET}";'
        settings = cluster.directory / "client.properties"
        lines = "security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512", "enable.metrics.push=false"
        settings.write_text("\n".join((*lines, f"sasl.jaas.config={login}")))
        broker = "--bootstrap-server", f"127.0.0.1:{node.kafka_port}", "--command-config", str(settings)
        command = java(f"org.apache.kafka.tools.{name}", *broker, *words.split())
        return subprocess.check_output(command, text=True, timeout=WITHIN_S)

    own(cluster, node, "root", "topic create payroll")
    tool("root", "ConfigCommand", f"--alter --user eve --add-config SCRAM-SHA-512=[iterations=8192,password={SECRET}]")
    assert "SCRAM-SHA-512=iterations=8192" in tool("root", "ConfigCommand", "--describe --user eve")
    tool("root", "AclCommand", "--add --allow-principal User:eve --producer --topic orders")
    assert tool("root", "AclCommand", "--list --topic orders").count("principal=User:eve") == 3
    tool("eve", "TopicCommand", "--create --topic orders")
    assert tool("eve", "TopicCommand", "--list").split() == ["orders"]
    tool("root", "AclCommand", "--remove --force --topic orders")
    assert "eve" not in own(cluster, node, "root", "acl list")
    tool("root", "ConfigCommand", "--alter --user eve --delete-config SCRAM-SHA-512")
    assert "eve" not in node.command("user", "list", *ROOT)


def test_a_stock_client_logs_in_over_tls(cluster):
    (node,) = cluster.start_kafka(1, FLAGS)
    connect(cluster, node).create_topic("orders")
    enable_users(node)
    node.stop()
    node.flags["--listen-client-urls"] += f",https://127.0.0.1:{node.port + 2}"
    node.flags["--kafka-listen"] = f"127.0.0.1:{node.kafka_port}"
    node.arguments.append("--auto-tls")
    node.start()
    cluster.await_ready(node)

    (authority,) = cluster.directory.rglob("client/cert.pem")
    settings = {"security.protocol": "SASL_SSL", "ssl.ca.location": authority, "sasl.mechanism": "SCRAM-SHA-256"}
    settings |= {"sasl.username": "ada", "sasl.password": SECRET}
    client = [kcat(), "-b", f"127.0.0.1:{node.kafka_port}", "-t", "orders", *(f"-X{name}={it}" for name, it in settings.items())]
    subprocess.run([*client, "-P"], input=b"hello\n", timeout=WITHIN_S, check=True)

    own = [cluster.binary, "topic", "consume", "orders", "-b", f"127.0.0.1:{node.kafka_port}", "--user", f"ada:{SECRET}"]
    assert subprocess.check_output([*own, "--cacert", authority], timeout=WITHIN_S) == b"hello\n"
    plain = subprocess.run(own, capture_output=True, timeout=WITHIN_S, check=False)
    assert plain.returncode == 1 and b"--cacert" in plain.stderr
