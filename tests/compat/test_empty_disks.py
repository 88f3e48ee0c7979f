"""A member with an empty disk waits if its start or its folder depends on whether its cluster is new. No timeout decides that."""

import json
import shutil
from pathlib import Path

import pytest
from clusters import node_ports
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, wait_until
from restoring import at, run

VARIABLE = "ETCD_FEATURE_GATES"
REFUSED = {VARIABLE: "SetMemberLocalAddr=true"}
KAFKA = ("--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}")
MAJORITY = "--found-with-majority"


def prepared(cluster, arguments, environments, tls=""):
    """Initial members that do not run yet."""
    binary, cluster.binary = cluster.binary, "true"
    nodes = cluster.launch(node_ports(len(environments)), arguments, environments.__getitem__)
    cluster.binary, certs = binary, cluster.directory / "certs"
    for node in nodes:
        node.kill()
        node.program = binary
        for flag in ("--listen-peer-urls", "--initial-advertise-peer-urls", "--initial-cluster") if tls else ():
            node.flags[flag] = node.flags[flag].replace("http:", "https:")
        if tls == "auto":
            node.arguments.append("--peer-auto-tls")
        elif tls:
            if not certs.exists():
                run(cluster, "cert", "authority", "--dir", certs)
            run(cluster, "cert", "node", node.name, "127.0.0.1", "--dir", certs)
            node.arguments += [f"--peer-cert-file={certs}/peer-{node.name}.pem", f"--peer-key-file={certs}/peer-{node.name}.key"]
            node.arguments.append(f"--peer-trusted-ca-file={certs}/ca-peer.pem")
    return nodes


def give_two_folders(cluster, node):
    """Returns the node's data directory in an old cluster, and in a new one."""
    old, volume = Path(node.flags.pop("--data-dir")), cluster.directory / f"volume-{node.name}"
    node.environment = {"QUORATE_DATA_DIR": str(old), "KAFKA_LOG_DIRS": str(volume)}
    return old, volume / "quorate"


def start(*nodes):
    for node in nodes:
        node.log.write_text("")
        node.start()


def await_wait(node, *others):
    """Waits until the node's log says that it waits for exactly these members, and returns that line."""
    lines = []

    def is_logged():
        waits = [it for it in node.log.read_text().splitlines() if "waits until the other members tell" in it]
        lines[:] = [it for it in waits if {name for name in ("n1", "n2", "n3") if f"{name}: " in it} == {it.name for it in others}]
        return bool(lines)

    wait_until([node], f"{node.name} waits", is_logged)
    return lines[0]


def is_refused(node):
    has_stopped = node.process.wait(WITHIN_S) == 2 and f"quorate: {VARIABLE} SetMemberLocalAddr: " in node.log.read_text()
    return has_stopped and not Path(node.flags["--data-dir"]).exists()


def run_old_cluster(cluster, release, nodes):
    """Leaves the nodes stopped, with the data of that release."""
    for node in nodes:
        node.program = release
    start(*nodes)
    for node in nodes:
        cluster.await_ready(node)
    run(cluster, "put", "kept", "value", *at(nodes[0]))
    cluster.await_introductions()
    for node in nodes:
        node.kill()
        node.program = cluster.binary


@pytest.mark.parametrize("tls", ["", "auto", "mutual"])
def test_the_members_of_a_new_cluster_wait_for_each_other_and_then_all_stop(cluster, tls):
    # The flag lets a majority start, but must not let it stop before the last member has asked.
    nodes = prepared(cluster, (MAJORITY,), [REFUSED] * 3, tls)
    # A supervisor starts them again, in any order.
    for first, second, third in nodes, reversed(nodes):
        start(first)
        assert VARIABLE in await_wait(first, second, third)
        assert first.stop() == 0
        start(first, second)
        await_wait(first, third)
        await_wait(second, third)
        start(third)
        assert all(map(is_refused, nodes))


def test_the_other_members_of_a_new_cluster_say_why_it_does_not_begin(cluster):
    first, second, third = nodes = prepared(cluster, (), [REFUSED, {}, {}])
    start(first, second)
    await_wait(first, third)
    cluster.until("n2 knows why n1 is missing", lambda: "waits until it knows whether the cluster is new" in second.log.read_text())
    start(third)
    assert is_refused(first)
    for node in second, third:
        assert any("refuses one of its settings" in it and "n1" in it for it in node.log.read_text().splitlines())
    first.environment = {}
    start(first)
    for node in nodes:
        cluster.await_ready(node)


@pytest.mark.parametrize("count", [3, 2], ids=["all", "majority"])
def test_a_new_cluster_takes_the_log_directories(cluster, count):
    nodes = prepared(cluster, KAFKA if count == 3 else (*KAFKA, MAJORITY), [{}] * 3)
    folders = [give_two_folders(cluster, node) for node in nodes]
    start(nodes[0])
    assert "KAFKA_LOG_DIRS" in await_wait(*nodes)
    start(*nodes[1:count])
    for node, (old, new) in zip(nodes[:count], folders, strict=False):
        cluster.await_ready(node)
        assert (new / "IDENTITY").exists() and not old.exists()


@pytest.mark.parametrize(("tls", "is_upgraded"), [("auto", False), pytest.param("mutual", True, marks=pytest.mark.full)])
def test_the_members_of_an_old_cluster_wait_for_the_only_one_with_data(cluster, last_release, tls, is_upgraded):
    refusing, moving, survivor = nodes = prepared(cluster, KAFKA, [REFUSED, {}, {}], tls)
    old, new = give_two_folders(cluster, moving)
    run_old_cluster(cluster, last_release, nodes)
    shutil.rmtree(refusing.flags["--data-dir"])
    shutil.rmtree(old)
    start(refusing, moving)
    await_wait(refusing, survivor)
    await_wait(moving, survivor)
    survivor.program = cluster.binary if is_upgraded else last_release
    start(survivor)
    for node in refusing, moving:
        cluster.until(f"{node.name} has started", lambda node=node: "node started" in node.log.read_text())
    assert (old / "IDENTITY").exists() and not new.exists()


@pytest.mark.full
@pytest.mark.parametrize("state", ["new", "existing"])
def test_a_member_that_starts_first_returns_to_the_folder_of_its_old_cluster(cluster, last_release, state):
    wiped, *others = nodes = prepared(cluster, KAFKA, [{}] * 3)
    old, new = give_two_folders(cluster, wiped)
    run_old_cluster(cluster, last_release, nodes)
    shutil.rmtree(old)
    wiped.arguments.append(f"--initial-cluster-state={state}")
    start(wiped)
    await_wait(wiped, *others)
    start(*others)
    cluster.await_ready(wiped)
    assert "value" in run(cluster, "get", "kept", *at(wiped)).stdout
    assert (old / "IDENTITY").exists() and not new.exists()


@pytest.mark.full
def test_a_member_learns_from_a_caller_if_no_initial_member_is_at_its_address(cluster, last_release):
    *others, wiped = nodes = prepared(cluster, (), [{}, {}, REFUSED])
    run_old_cluster(cluster, last_release, nodes)
    start(*nodes)
    for node in others:
        cluster.await_ready(node)
        url = f"http://127.0.0.1:{node.port + 8}"
        run(cluster, "member", "update", node.name, "--peer-urls", url, *at(node))
        assert node.stop() == 0
        node.flags["--listen-peer-urls"] = url
        start(node)
        cluster.await_ready(node)
    wiped.kill()
    shutil.rmtree(wiped.flags["--data-dir"])
    start(wiped)
    cluster.await_ready(wiped)
    assert "value" in run(cluster, "get", "kept", *at(wiped)).stdout


def test_a_node_without_the_kafka_flag_does_not_start_beside_its_data(cluster):
    (node,) = prepared(cluster, KAFKA, [{}])
    old, new = give_two_folders(cluster, node)

    def verdicts(code):
        done = run(cluster, "config", "check", "--json", "--kind=etcd", "--", f"--kafka-config={file}", "--kafka-listen=[::1]:1", code=code)
        return {it["name"]: it["verdict"] for it in json.loads(done.stdout)["settings"]}

    file = cluster.directory / "server.properties"
    file.write_text("num.partitions=3\n")
    assert not verdicts(0)
    for text in f"log.dirs={new.parent}", "node.id=1\ncontroller.quorum.voters=1@127.0.0.1:1,2@127.0.0.1:2":
        file.write_text(text)
        assert verdicts(1) == {"--kafka-config": "refused"}

    start(node)
    cluster.await_ready(node)
    assert node.stop() == 0
    node.arguments = []
    start(node)
    wait_until([], "it has stopped or started", lambda: node.process.poll() is not None or old.exists())
    assert node.process.returncode == 2 and f"--data-dir {new}" in node.log.read_text()
    # The variable may be meant for another program.
    shutil.rmtree(new)
    start(node)
    cluster.await_ready(node)
