"""Kafka's security settings: the authorizer, JAAS users, key stores, and the names of certificates."""

import json
import ssl
import subprocess
from contextlib import closing, suppress

import pytest
from clusters import http, node_ports
from doctor_findings import await_findings
from kafka_connection import SECRET, WITHIN_S, Connection, error_codes
from kafka_programs import kcat
from kafka_protocol import batch
from local_cluster import ROOT
from nodes import KAFKA_PORT_OFFSET
from oracle_access import ALL, DENY, EVERY_ACL, READ, TOPIC, acl, upsertion
from restoring import at, b64, redis, run
from scram_client import scram

TOPIC_DENIED, CLUSTER_DENIED, SECURITY_DISABLED, LOGIN_FAILED, UNACCEPTABLE_CREDENTIAL = 29, 31, 54, 58, 93
STORES = ROOT / "crates/base/keystore/tests/stores"
# A port that a node without Redis leaves free.
OUTSIDE = 2
AUTHORIZER = {"AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "SUPER_USERS": "User:admin"}
MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
JAAS = {"LISTENER_NAME_OUTSIDE_PLAIN_SASL_JAAS_CONFIG": f'{MODULE} user_admin="{SECRET}" user_shop="{SECRET}" user_root="{SECRET}";'}


def variables(port, settings, protocol="SASL_PLAINTEXT"):
    own = {"LISTENERS": f"INSIDE://127.0.0.1:{port + KAFKA_PORT_OFFSET},OUTSIDE://127.0.0.1:{port + OUTSIDE}"}
    own["LISTENER_SECURITY_PROTOCOL_MAP"] = f"INSIDE:PLAINTEXT,OUTSIDE:{protocol}"
    return {f"KAFKA_{name}": str(value) for name, value in (own | settings).items()}


def launch(cluster, *settings, protocol="SASL_PLAINTEXT"):
    """Starts one node for each of the `settings`."""
    ports = node_ports(len(settings))
    return cluster.launch(ports, ("--kafka", "--bcrypt-cost=4"), lambda index: variables(ports[index], settings[index], protocol))


def start(cluster, *settings, protocol="SASL_PLAINTEXT"):
    nodes = launch(cluster, *settings, protocol=protocol)
    for node in nodes:
        cluster.await_ready(node)
    return nodes


def inside(cluster, node, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port, user)))


def outside(cluster, node, user=None, tls=None):
    return cluster.cleanup.enter_context(closing(Connection(node.port + OUTSIDE, user, tls)))


def reads(connection, topic="orders"):
    return connection.fetch(topic, 0)["ErrorCode"] != TOPIC_DENIED


def add(connection, *acls):
    return error_codes(connection.ask("CreateAcls", 3, Creations=list(acls)))


def consume(node, mechanism, user, password=SECRET, *more):
    """The first record of the topic, as kcat reads it on the outer listener."""
    settings = "security.protocol=SASL_PLAINTEXT", f"sasl.mechanism={mechanism}", f"sasl.username={user}", f"sasl.password={password}"
    words = [kcat(), "-b", f"127.0.0.1:{node.port + OUTSIDE}", "-C", "-t", "orders", "-c1", f"-m{WITHIN_S}"]
    words += [f"-X{it}" for it in (*settings, *more)]
    return subprocess.run(words, capture_output=True, text=True, timeout=WITHIN_S, check=False).stdout.strip()


def allow_user_changes(cluster, node):
    (cluster.directory / node.name / "allow-user-changes").touch()


def enable_auth(cluster, node):
    for words in "user add root:other", "user grant-role root root", "auth enable":
        run(cluster, *words.split(), *at(node))


def test_an_authorizer_enforces_acls_at_each_door_before_and_after_auth_enable(cluster):
    (node,) = start(cluster, AUTHORIZER | JAAS)
    admin, shop, anonymous = outside(cluster, node, "admin"), outside(cluster, node, "shop"), inside(cluster, node)
    admin.create_topic("orders")
    assert not admin.produce("orders", batch(b"first"))["ErrorCode"]
    assert not reads(shop) and not reads(anonymous) and add(shop, acl(TOPIC, "*", ALL, "shop")) == {CLUSTER_DENIED}
    assert not add(admin, acl(TOPIC, "orders", READ, "*"))
    assert reads(shop) and not reads(anonymous)
    assert [consume(node, it, "shop") for it in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")] == ["first"] * 3
    assert not add(admin, acl(TOPIC, "orders", ALL, "shop", DENY))
    assert not reads(shop)

    cluster.until("the authorizer is stored", lambda: node.command("user", "can", "shop", "topic", "read", "orders") is None)
    assert "orders" not in http(node, "/console/api/kafka/topics", b"{}")[1] + http(node, "/metrics")[1]
    assert "orders" not in run(cluster, "shards", "list", *at(node)).stdout
    feed = {"topic": "orders", "keyspace": "etcd", "prefix": b64("a")}
    assert "WRITE on its topic" in http(node, "/v3/feeds/create", json.dumps(feed).encode())[1]
    for words in ("snapshot", "save", cluster.directory / "backup"), ("backup", "set", f"file://{cluster.directory}/archive"):
        assert "an authorizer guards the topics" in run(cluster, *words, *at(node), code=1).stderr

    for words in "user add eve:other", "grant shop --topic=other", "auth enable":
        assert "allow-user-changes" in run(cluster, *words.split(), *at(node), code=1).stderr
    allow_user_changes(cluster, node)

    # The cluster's user `admin` is not the listener's.
    run(cluster, "user", "add", "admin:other", *at(node))
    assert outside(cluster, node).log_in("admin", "other") == inside(cluster, node).log_in("admin") == LOGIN_FAILED
    assert anonymous.log_in("admin", "other") == 0 and add(anonymous, acl(TOPIC, "*", ALL, "shop")) == {CLUSTER_DENIED}

    enable_auth(cluster, node)
    with pytest.raises(ConnectionError):
        reads(inside(cluster, node))
    assert add(outside(cluster, node, "root"), acl(TOPIC, "*", ALL, "root")) == {CLUSTER_DENIED}
    assert error_codes(admin.ask("AlterUserScramCredentials", 0, Upsertions=[upsertion("root", 1)])) == {CLUSTER_DENIED}
    assert not add(admin, acl(TOPIC, "orders", READ, "ANONYMOUS"))
    assert reads(inside(cluster, node)) and not reads(shop)


@pytest.mark.full
def test_all_members_follow_the_strictest_authorizer_until_the_last_one_drops_it(cluster):
    everyone = AUTHORIZER | JAAS | {"ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true"}
    nodes = start(cluster, everyone | {"SUPER_USERS": "User:admin;User:shop"}, everyone, JAAS)
    admin = outside(cluster, nodes[0], "admin")
    allow_user_changes(cluster, nodes[0])
    # `user can` answers only for a name that the cluster knows.
    cluster.until("there is a user", lambda: nodes[0].command("user", "add", "shop:other") or nodes[0].command("user", "get", "shop"))

    def is_stored():
        return all("allow.everyone" in (node.command("user", "can", "shop", "topic", "read", "x") or "") for node in nodes)

    cluster.until("the stricter authorizer is stored", is_stored)
    cluster.until("an ACL is added", lambda: not add(admin, acl(TOPIC, "ord", READ, "root", pattern=4)))
    for node in nodes:
        shop = outside(cluster, node, "shop")
        assert reads(shop, "other") and not reads(shop) and not reads(inside(cluster, node), "other")

    def last_node_reads():
        """None while that node has no lease on the users."""
        with suppress(ConnectionError), closing(Connection(nodes[2].kafka_port)) as anonymous:
            return reads(anonymous)

    for node in nodes[:2]:
        cluster.until("an authorizer is left", lambda: last_node_reads() is False)
        node.stop()
        node.environment = variables(node.port, JAAS)
        node.start()
        cluster.await_ready(node)
    cluster.until("no authorizer is left", last_node_reads)


def test_a_sasl_listener_checks_all_kinds_of_users_while_another_listener_is_open(cluster):
    file = cluster.directory / "jaas.conf"
    file.write_text(f'KafkaServer {{ {MODULE} user_shop="shared"; }};\noutside.KafkaServer {{ {MODULE} user_shop="{SECRET}"; }};\n')
    options = f"-Xmx1g -Djava.security.auth.login.config={file}"
    (node,) = start(cluster, {"OPTS": options, "CLIENT_USERS": "ann,bob", "CLIENT_PASSWORDS": "one,two"})
    anonymous = inside(cluster, node)
    anonymous.create_topic("orders")
    assert not anonymous.produce("orders", batch(b"first"))["ErrorCode"]
    assert not error_codes(anonymous.ask("AlterUserScramCredentials", 0, Upsertions=[upsertion("eve", 1)]))
    logins = ("PLAIN", "shop"), ("SCRAM-SHA-512", "bob", "two"), ("SCRAM-SHA-256", "eve")
    assert [consume(node, *it) for it in logins] == ["first"] * 3
    for user, password in ("shop", "shared"), ("ann", "two"), ("ann", "on"), ("eve", SECRET):
        assert outside(cluster, node).log_in(user, password) == LOGIN_FAILED
    wrong = ["topic", "list", "-b", f"127.0.0.1:{node.port + OUTSIDE}", "--user=bob:one"]
    assert "wrong user name or password" in run(cluster, *wrong, code=1).stderr

    assert add(anonymous, acl(TOPIC, "orders", ALL, "shop", DENY), acl(TOPIC, "orders", ALL, "ann")) == {SECURITY_DISABLED}
    assert not anonymous.ask("DescribeAcls", 3, **EVERY_ACL)["Resources"]
    words = "acl", "add", "shop", "--deny=all", "--topic=orders", "-b", f"127.0.0.1:{node.port + OUTSIDE}", "--user=bob:two"
    assert "no effect yet" in run(cluster, *words).stderr
    assert "acls-not-enforced" in http(node, "/v3/shards/openings", b"{}")[1]


def test_only_a_client_that_asks_for_it_stores_an_acl_that_is_not_enforced(cluster):
    (node,) = start(cluster, {})
    denial, brokers = acl(TOPIC, "orders", ALL, "shop", DENY), ("-b", f"127.0.0.1:{node.kafka_port}")
    cluster.until("ACLs can be listed", lambda: not inside(cluster, node).ask("DescribeAcls", 3, **EVERY_ACL)["ErrorCode"])
    # Some clients number their requests from 0.
    for first_id in 0, 1:
        stock = inside(cluster, node)
        stock.client_id, stock.sent = b"quorate", first_id - 1
        assert [add(stock, denial) for _ in range(2)] == [{SECURITY_DISABLED}] * 2
    assert "client.id=store-unenforced-acls" in stock.ask("CreateAcls", 3, Creations=[denial])["Results"][0]["ErrorMessage"]
    await_findings(cluster.binary, node, {})

    stock.client_id = b"store-unenforced-acls"
    (result,) = stock.ask("CreateAcls", 3, Creations=[denial])["Results"]
    assert not result["ErrorCode"] and "no effect yet" in result["ErrorMessage"]
    assert "no effect yet" in run(cluster, "acl", "list", *brokers).stderr
    assert "stored, but not enforced" in cluster.status()
    await_findings(cluster.binary, node, {"acls-not-enforced": [node]})

    run(cluster, "acl", "delete", "shop", *brokers)
    run(cluster, "user", "add", "shop:pw", *at(node))
    assert "stored, but not enforced" in run(cluster, "grant", "shop", "--topic=orders", *at(node)).stderr
    enable_auth(cluster, node)
    assert not run(cluster, "grant", "shop", "--topic=other", "--user=root:other", *at(node)).stderr
    assert not run(cluster, "acl", "list", "--user=root:other", *brokers).stderr


@pytest.mark.full
def test_the_command_of_the_last_release_still_prepares_acls(cluster, last_release):
    (node,) = start(cluster, {})
    cluster.binary = last_release
    assert "no effect yet" in run(cluster, "acl", "add", "shop", "--deny=all", "--topic=orders", "-b", f"127.0.0.1:{node.kafka_port}").stderr


@pytest.mark.full
def test_a_redis_password_is_no_login_for_an_authorizer(cluster):
    (port,) = node_ports(1)
    listeners = f"INSIDE://127.0.0.1:{port + KAFKA_PORT_OFFSET},OUTSIDE://127.0.0.1:{port + 4}"
    settings = variables(port, AUTHORIZER | {"LISTENERS": listeners, "SUPER_USERS": "User:default"})
    (node,) = cluster.launch([port], ("--kafka", "--redis", "--redis-shards=1", "--bcrypt-cost=4"), lambda _: settings)
    cluster.await_ready(node)
    redis(cluster, node).ask("CONFIG", "SET", "requirepass", SECRET)
    assert not reads(inside(cluster, node, "default"))
    with closing(Connection(port + 4)) as stranger:
        assert stranger.log_in("default") == LOGIN_FAILED


def test_a_deleted_user_loses_its_connection_to_a_sasl_listener_before_auth_enable(cluster):
    (node,) = start(cluster, {})
    run(cluster, "user", "add", f"shop:{SECRET}", *at(node))
    assert outside(cluster, node).log_in("shop", "other") == LOGIN_FAILED
    shop = outside(cluster, node, "shop")
    assert reads(shop)
    run(cluster, "user", "delete", "shop", *at(node))
    with pytest.raises(ConnectionError):
        reads(shop)


@pytest.mark.parametrize(
    ("keystore", "truststore", "rules"),
    [("java.jks", "trust.p12", ""), ("openssl-1.1.p12", "trust.jks", "RULE:^CN=(.*),OU=Apps$/$1/,DEFAULT")],
)
def test_stores_give_a_listener_its_tls_and_a_certificate_keeps_its_subject(cluster, keystore, truststore, rules):
    credentials = cluster.directory / "credentials"
    credentials.write_text("store-pw\n")
    settings = {"SSL_KEYSTORE_FILENAME": STORES / keystore, "SSL_KEYSTORE_CREDENTIALS": credentials, "SSL_CLIENT_AUTH": "required"}
    settings |= {"SSL_TRUSTSTORE_LOCATION": STORES / truststore, "SSL_TRUSTSTORE_PASSWORD": "trust-pw"}
    settings |= {"SSL_KEY_PASSWORD": "key-pw" if keystore == "java.jks" else "", "SSL_PRINCIPAL_MAPPING_RULES": rules}
    (node,) = start(cluster, settings | AUTHORIZER | {"SUPER_USERS": "User:ANONYMOUS;User:shop"}, protocol="SSL")
    tls = ssl.create_default_context(cafile=STORES / "ca.pem")
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    tls.load_cert_chain(STORES / "shop.pem", STORES / "shop.key")
    shop, admin = outside(cluster, node, tls=tls), inside(cluster, node)
    assert not add(admin, acl(TOPIC, "orders", READ, "CN=shop"), acl(TOPIC, "other", READ, "shop"))
    assert reads(shop) and not reads(shop, "other")


def test_an_ssl_listener_of_bitnami_does_not_open_by_default(cluster):
    settings = {"CFG_SSL_KEYSTORE_LOCATION": STORES / "java-17.p12", "CERTIFICATE_PASSWORD": "store-pw"}
    settings["CFG_LISTENERS"] = variables(9000, {})["KAFKA_LISTENERS"]

    def check(protocol, **more):
        command = [cluster.binary, "config", "check", "--kind=kafka", "--variables"]
        return subprocess.run(command, env=variables(9000, settings | more, protocol), capture_output=True, text=True, check=False)

    done = check("SSL")
    assert done.returncode == 1 and "set KAFKA_CFG_SSL_CLIENT_AUTH" in done.stdout
    assert check("SASL_SSL").returncode == 0
    for name in "CFG_SSL_CLIENT_AUTH", "CFG_LISTENER_NAME_OUTSIDE_SSL_CLIENT_AUTH", "TLS_CLIENT_AUTH", "TLS_OUTSIDE_CLIENT_AUTH":
        assert check("SSL", **{name: "none"}).returncode == 0


@pytest.mark.full
def test_the_user_for_brokers_logs_in_only_on_their_listener(cluster):
    settings = {"INTER_BROKER_USER": "sa", "INTER_BROKER_PASSWORD": SECRET, "CFG_INTER_BROKER_LISTENER_NAME": "INSIDE"}
    (node,) = start(cluster, settings | {"LISTENER_SECURITY_PROTOCOL_MAP": "INSIDE:SASL_PLAINTEXT,OUTSIDE:SASL_PLAINTEXT"})
    assert inside(cluster, node).log_in("sa") == 0 and outside(cluster, node).log_in("sa") == LOGIN_FAILED

    # The other listener takes the cluster's user of that name.
    assert not error_codes(inside(cluster, node, "sa").ask("AlterUserScramCredentials", 0, Upsertions=[upsertion("sa", 1, "new")]))
    assert scram(outside(cluster, node), "sa", "new")[1] is None


def test_a_change_of_a_password_that_the_settings_overrule_is_refused(cluster):
    (node,) = start(cluster, AUTHORIZER | {"CLIENT_USERS": "admin,shop", "CLIENT_PASSWORDS": f"{SECRET},{SECRET}"})
    admin = outside(cluster, node, "admin")

    def alter(**fields):
        return error_codes(admin.ask("AlterUserScramCredentials", 0, **fields))

    assert alter(Upsertions=[upsertion("shop", 2, "new")]) == {UNACCEPTABLE_CREDENTIAL}
    assert not alter(Upsertions=[upsertion("shop", 2), upsertion("eve", 2, "new")])
    assert alter(Deletions=[{"Name": "shop", "Mechanism": 2}]) == {UNACCEPTABLE_CREDENTIAL}
    assert not alter(Deletions=[{"Name": "eve", "Mechanism": 2}])


def test_a_wrong_password_of_a_store_stops_the_node(cluster):
    (node,) = launch(cluster, {"SSL_KEYSTORE_LOCATION": STORES / "java-17.p12", "SSL_KEYSTORE_PASSWORD": "mistyped"}, protocol="SSL")
    assert node.process.wait(WITHIN_S) != 0
    assert "java-17.p12: the store's password is wrong" in node.log.read_text() and "mistyped" not in node.log.read_text()


@pytest.mark.full
def test_the_settings_wait_in_a_cluster_of_the_last_release(cluster, last_release):
    binary, cluster.binary = cluster.binary, last_release
    (node,) = start(cluster, AUTHORIZER | JAAS)
    cluster.binary = node.program = binary

    def restart():
        node.stop()
        node.start()
        cluster.await_ready(node)

    restart()
    assert not add(inside(cluster, node), acl(TOPIC, "orders", READ, "ANONYMOUS", DENY)) and reads(inside(cluster, node))
    assert outside(cluster, node).log_in("admin") == LOGIN_FAILED
    cluster.until("the settings are adopted", lambda: node.command("upgrade", "adopt", "foreign-settings") is not None)
    restart()
    assert reads(outside(cluster, node, "admin")) and not reads(inside(cluster, node))
