"""A cluster from feature level 14 or below keeps seven earlier behaviours until its operator adopts the new ones."""

import json
import shutil
import socket
import ssl
import subprocess
import tarfile
from contextlib import closing
from pathlib import Path

import pytest
from clusters import http, node_ports
from kafka_connection import Connection as KafkaConnection
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, PatientConnection, wait_until
from restoring import at, restore, run
from wire import Error, Status

NEW = {"kafka-variables", "certificate-logins", "flush-all-shards", "ipv6"}
# test_waiting_settings.py is about this change.
SETTINGS = "foreign-settings"
# tests/shards/test_load.py is about this one.
LOAD = "balance-by-load"
# tests/access/test_chains.py is about this one.
EXPIRY = "authority-expiry"
AT_RESTART = {"kafka-variables", "ipv6"}
LEVEL = 21
# The stored data has this login too.
PASSWORD = "root-password"
ROOT = ("--user", f"root:{PASSWORD}")
APIS = ("--redis", "--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET), "--bcrypt-cost", "4")
HOLD = "--hold-feature-level"
KEYS = [f"flushed:{number}" for number in range(64)]
OK = Status("OK")


def unpack(cluster, name):
    with tarfile.open(Path(__file__).parent / "20f12496" / f"{name}.tar.xz") as archive:
        archive.extractall(cluster.directory, filter="data")


def expose(cluster, node):
    """From its next start on, the node also has ports with TLS at 0.0.0.0, and variables that are meant for another broker."""
    if not (cluster.directory / "ca.crt").exists():
        for name in "ca", "server", "root":
            words = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
            words += f" -addext subjectAltName=IP:127.0.0.1 -out {name}.crt -keyout {name}.key"
            if name != "ca":
                words += " -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
            subprocess.run(words.split(), cwd=cluster.directory, check=True, capture_output=True)
    (node.tls_port,) = node_ports(1)
    node.flags["--listen-client-urls"] += f",https://0.0.0.0:{node.tls_port}"
    for flag, file in ("--trusted-ca-file", "ca.crt"), ("--cert-file", "server.crt"), ("--key-file", "server.key"):
        node.flags[flag] = str(cluster.directory / file)
    node.arguments.append("--client-cert-auth")
    node.environment["KAFKA_BROKER_RACK"] = "stray-rack"


def restart(cluster, node, program=None, wipe=False):
    assert node.stop() == 0
    node.program = program or node.program
    if wipe:
        shutil.rmtree(node.flags["--data-dir"])
    node.start()
    cluster.await_ready(node)


def root_certificate(cluster):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cluster.directory / "ca.crt")
    context.load_cert_chain(cluster.directory / "root.crt", cluster.directory / "root.key")
    return context


def is_open(host, port):
    try:
        socket.create_connection((host, port), WITHIN_S).close()
    except ConnectionRefusedError:
        return False
    return True


def takes_ipv6(node):
    ports = [node.tls_port + offset for offset in (2, 3, KAFKA_PORT_OFFSET)]
    assert all(is_open("127.0.0.1", port) for port in ports)
    (is_taken,) = {is_open("::1", port) for port in ports}
    return is_taken


def logs_in_by_certificate(cluster, node):
    with closing(PatientConnection(node.tls_port + 2, root_certificate(cluster))) as redis:
        reply = redis.ask("GET", "missing")
    assert reply is None or "NOAUTH" in reply.text
    with closing(KafkaConnection(node.tls_port + KAFKA_PORT_OFFSET, tls=root_certificate(cluster))) as kafka:
        try:
            is_served = bool(kafka.ask("Metadata", 12, Topics=[])["Brokers"])
        except ConnectionError:
            is_served = False
    assert is_served == (reply is None)
    return is_served


def as_root(cluster, port):
    redis = cluster.cleanup.enter_context(closing(PatientConnection(port)))
    assert redis.ask("AUTH", "root", PASSWORD) == OK
    return redis


def flushes_all_shards(cluster):
    """Flushes at the cluster port of one node after the other. A flush of one node's shards leaves keys at some of the nodes."""
    redis, is_empty = as_root(cluster, cluster.nodes[0].redis_port), []
    ports = [as_root(cluster, node.redis_port + 1) for node in cluster.nodes]
    for port, command in zip(ports, ("FLUSHALL", "FLUSHDB", "FLUSHALL"), strict=True):
        assert redis.ask_all([("SET", key, 1) for key in KEYS]) == [OK] * len(KEYS)
        cluster.until("a flush succeeds", lambda port=port, command=command: not isinstance(port.ask(command), Error))
        is_empty.append(redis.ask("EXISTS", *KEYS) == 0)

    def is_flushed_by_all():
        return [it.ask("FLUSHALL") for it in ports] == [OK] * len(ports) and redis.ask("EXISTS", *KEYS) == 0

    cluster.until("all nodes together empty all shards", is_flushed_by_all)
    return all(is_empty)


def has_rack(node):
    """A node tells its name and its zone together, before it is a broker."""
    return "stray-rack" in node.command("member", "list", *ROOT)


def observed(cluster):
    """The new behaviours that clients see. All nodes must agree."""
    (by_certificate,) = {logs_in_by_certificate(cluster, node) for node in cluster.nodes}
    (ipv6,) = {takes_ipv6(node) for node in cluster.nodes}
    seen = {
        "certificate-logins": by_certificate,
        "ipv6": ipv6,
        "flush-all-shards": flushes_all_shards(cluster),
        "kafka-variables": has_rack(cluster.nodes[0]),
    }
    return {name for name, is_seen in seen.items() if is_seen}


def upgrade(cluster, *words, code=0):
    return run(cluster, "upgrade", *words, *ROOT, *at(cluster.nodes[0]), code=code)


def adopted(cluster):
    changes = json.loads(upgrade(cluster, "status", "--json").stdout)["behaviours"]
    return {it["name"] for it in changes if it["is_adopted"]} - {SETTINGS, LOAD, EXPIRY}


def await_level(cluster):
    cluster.until("the level has risen", lambda: all(node.metric("quorate_feature_level ") >= LEVEL for node in cluster.nodes))


def adopt_all(cluster):
    told = json.loads(upgrade(cluster, "adopt", "--all", "--json").stdout)
    restarts = {it["name"]: sorted(it["members_to_restart"]) for it in told["behaviours"] if it["members_to_restart"]}
    restarts.pop(SETTINGS, None)
    assert restarts == {name: ["n1", "n2", "n3"] for name in AT_RESTART}
    assert observed(cluster) == NEW - AT_RESTART
    for node in cluster.nodes:
        restart(cluster, node)
    cluster.until("the rack is a zone", lambda: has_rack(cluster.nodes[0]))
    assert observed(cluster) == adopted(cluster) == NEW
    assert "restart" not in upgrade(cluster, "status").stdout


def start_exposed(cluster):
    nodes = cluster.start(3, (*APIS, "--redis-shards", "6"))
    for words in f"user add root:{PASSWORD}", "user grant-role root root", "auth enable":
        run(cluster, *words.split(), *at(nodes[0]))
    for node in nodes:
        expose(cluster, node)
        restart(cluster, node)
    return nodes


@pytest.mark.full
def test_a_backup_of_20f12496_keeps_its_behaviours_until_they_are_adopted(cluster):
    unpack(cluster, "backup")
    nodes = restore(cluster, cluster.directory / "backup.db", 3, (*APIS, "--audit", HOLD))
    for node in nodes:
        expose(cluster, node)
        restart(cluster, node)
    assert observed(cluster) == adopted(cluster) == set()
    assert "feature level 21" in upgrade(cluster, "adopt", "--all", code=1).stderr

    upgrade(cluster, "finalize")
    await_level(cluster)
    assert "the changes are" in upgrade(cluster, "adopt", "flush-all-shards", "ipv7", code=1).stderr
    assert observed(cluster) == adopted(cluster) == set()
    assert "No restart is needed" in upgrade(cluster, "adopt", "flush-all-shards").stdout
    cluster.until("it is logged", lambda: "AdoptBehaviours" in nodes[0].log.read_text())
    assert observed(cluster) == adopted(cluster) == {"flush-all-shards"}

    backup = cluster.directory / "later.db"
    run(cluster, "snapshot", "save", backup, *ROOT, *at(nodes[0]))
    adopt_all(cluster)
    restore(cluster, backup, 1, APIS)
    assert adopted(cluster) == {"flush-all-shards"}


@pytest.mark.full
def test_a_member_that_is_added_later_learns_the_behaviours_below_level_21(cluster, monkeypatch):
    unpack(cluster, "backup")
    (first,) = restore(cluster, cluster.directory / "backup.db", 1, (*APIS, HOLD))
    monkeypatch.setenv("QUORATE_USER", ROOT[1])
    # A node whose settings depend on the behaviours asks before its start. Any other node starts again by itself.
    for apis, starts_again in (APIS, False), (("--redis",), True):
        first.arguments = [*apis, HOLD]
        node = cluster.add_data_node({"KAFKA_LISTENERS": "SASL_SSL://unusable"})
        cluster.await_ready(node)
        cluster.until("it has introduced itself", lambda node=node: f":{node.port}" in (first.command("member", "list") or ""))
        assert ("starting again" in node.log.read_text()) == starts_again
    assert adopted(cluster) == set()


def test_a_directory_of_20f12496_starts_beside_variables_that_stop_a_new_node(cluster):
    unpack(cluster, "single-killed")
    stray = {"KAFKA_LISTENERS": "SSL://127.0.0.1:1"}
    (node,) = cluster.launch(node_ports(1), APIS, lambda _: stray)
    cluster.await_ready(node)
    await_level(cluster)
    restart(cluster, node)
    assert is_open("127.0.0.1", node.kafka_port)
    assert "KAFKA_LISTENERS" in upgrade(cluster, "adopt", "--all", code=1).stderr
    assert adopted(cluster) == set()

    assert node.stop() == 0
    shutil.rmtree(node.flags["--data-dir"])
    node.start()
    assert node.process.wait(WITHIN_S) != 0
    assert "KAFKA_LISTENERS: SSL://" in node.log.read_text()


def test_a_new_cluster_that_is_killed_at_level_0_stays_new(cluster):
    ports = node_ports(3)

    def variables(index):
        return {"KAFKA_LISTENERS": f"PLAINTEXT://127.0.0.1:{ports[index] + 7}"}

    # A cluster forms only once all its members have met, so the first node stays at level 0.
    first = cluster.prepare(ports, APIS, variables(0))
    first.start()
    wait_until([first], "it has started", lambda: "node started" in first.log.read_text())
    assert is_open("127.0.0.1", first.port + 7)
    first.kill()
    for node in cluster.launch(ports, APIS, variables):
        cluster.await_ready(node)
    await_level(cluster)
    assert all(is_open("127.0.0.1", port + 7) for port in ports)
    status = json.loads(run(cluster, "upgrade", "status", "--json", *at(first)).stdout)
    assert {it["name"] for it in status["behaviours"] if it["is_adopted"] and not it["members_to_restart"]} == {*NEW, SETTINGS, LOAD, EXPIRY}


def test_an_earlier_cluster_at_level_0_is_old_also_for_an_initial_member_with_a_new_disk(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(LEVEL)
    *_, wiped = nodes = cluster.start(3, [])
    cluster.binary = newer
    for node in nodes:
        restart(cluster, node, newer)
    await_level(cluster)
    restart(cluster, wiped, wipe=True)
    cluster.until("it has started again", lambda: "starting again" in wiped.log.read_text())
    cluster.await_ready(wiped)
    told = json.loads(http(wiped, "/v3/upgrade/behaviours", b"{}")[1])["changes"]
    assert {it["name"] for it in told if not it.get("is_adopted") and not it.get("awaits_restart")} == {*NEW, SETTINGS, LOAD, EXPIRY}


@pytest.mark.full
def test_a_cluster_of_20f12496_keeps_its_behaviours(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(15)
    first, second, third = nodes = start_exposed(cluster)
    cluster.binary = newer
    for node in nodes:
        node.environment["KAFKA_LISTENERS"] = f"SSL://127.0.0.1:{node.port + 7}"
        restart(cluster, node)
    assert observed(cluster) == set()
    restart(cluster, first, newer)
    # Only members of the earlier release can answer this one.
    restart(cluster, first, wipe=True)
    assert observed(cluster) == set()
    for node in second, third:
        restart(cluster, node, newer)
    await_level(cluster)
    assert observed(cluster) == adopted(cluster) == set()
    assert not any(is_open("127.0.0.1", node.port + 7) for node in nodes)

    # An initial member with an empty disk, and no member that it could ask before its start.
    for node in nodes:
        node.kill()
    shutil.rmtree(third.flags["--data-dir"])
    starts = third.log.read_text().count("node started")
    third.start()
    cluster.until("it has started", lambda: third.log.read_text().count("node started") > starts)
    for node in first, second:
        node.start()
    for node in nodes:
        cluster.await_ready(node)
    assert observed(cluster) == adopted(cluster) == set()
    assert not is_open("127.0.0.1", third.port + 7)

    for node in nodes:
        del node.environment["KAFKA_LISTENERS"]
    adopt_all(cluster)


@pytest.mark.full
@pytest.mark.parametrize("is_upgraded", [False, True])
def test_a_cluster_from_after_level_14_has_the_new_behaviours(cluster, release_below, is_upgraded):
    newer = cluster.binary
    if is_upgraded:
        cluster.binary = release_below(LEVEL)
    nodes = start_exposed(cluster)
    cluster.binary = newer
    cluster.until("the rack is a zone", lambda: has_rack(nodes[0]))
    for node in nodes:
        node.kill()
        node.program = newer
        node.start()
        cluster.await_ready(node)
        assert observed(cluster) == NEW
    await_level(cluster)
    assert observed(cluster) == adopted(cluster) == NEW


@pytest.mark.full
def test_a_node_that_went_back_and_passed_level_14_has_the_new_behaviours(cluster, release_below):
    newer, earlier = cluster.binary, release_below(LEVEL)
    cluster.binary = earlier
    (node,) = cluster.start(1, ())
    cluster.binary, node.arguments = newer, [HOLD]
    restart(cluster, node, newer)
    assert adopted(cluster) == set()
    node.arguments = list(APIS)
    node.environment["KAFKA_LISTENERS"] = f"PLAINTEXT://127.0.0.1:{node.port + 7}"
    restart(cluster, node, earlier)
    cluster.until("the level has passed 14", lambda: node.metric("quorate_feature_level ") > 14)
    restart(cluster, node, newer)
    cluster.until("the variable is read", lambda: is_open("127.0.0.1", node.port + 7))
    cluster.await_ready(node)
    await_level(cluster)
    assert adopted(cluster) == NEW
