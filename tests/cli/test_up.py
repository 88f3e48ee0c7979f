"""`quorate up`: the APIs that it serves, their ports, and the commands that it, the README and each API's first page show."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest
from clusters import Cluster
from consul_programs import consul_program, dig
from kafka_programs import kcat
from local_cluster import etcd_binaries, free_base_port
from nodes import WITHIN_S
from probed import Probed
from registries import Agent
from shown_output import check_page

README = Path(__file__).parents[2] / "README.md"
# Switches the loopback interface of a new network on (SIOCSIFFLAGS, IFF_UP), and runs its arguments.
WITH_LOOPBACK = """
import fcntl, os, socket, struct, sys
fcntl.ioctl(socket.socket(), 0x8914, struct.pack("16sH22x", b"lo", 1))
os.execv(sys.argv[1], sys.argv[1:])
"""
# Shell functions that replace the short default timeouts of stock clients.
PATIENT_CLIENTS = f"""
etcdctl() {{ command etcdctl --dial-timeout {WITHIN_S}s --command-timeout {WITHIN_S}s "$@"; }}
kcat() {{ command kcat -m {WITHIN_S} "$@"; }}
"""


class Up:
    """One directory of `quorate up`, with what its user sees and does."""

    def __init__(self, cluster: Cluster, nodes: int = 1) -> None:
        self.cluster, self.port = cluster, free_base_port(nodes)
        self.size, name = [f"--nodes={nodes}", f"--base-port={self.port}"], f"up-{self.port}"
        self.server = server = cluster.prepare_up(cluster.directory / name, name=name)
        self.log, self.file, self.layout = server.log, server.file, server.layout
        self.stop, self.printed = server.stop, server.await_output

    def launch(self, *flags: str, **variables: str) -> None:
        self.server.arguments, self.server.environment = [*self.size, *flags], variables
        self.server.start()
        self.process = self.server.process

    def start(self, *flags: str, **variables: str) -> None:
        self.launch(*flags, **variables)
        self.server.await_ready()

    def stop_balancer(self, *launcher: str) -> None:
        """Keeps the leaders in place. `launcher` enters the cluster's network, if it has its own."""
        port = self.layout()["members"][0]["client_port"]
        command = [*launcher, self.cluster.binary, "shards", "placement", "--balancer=off", f"--endpoints=127.0.0.1:{port}"]
        self.cluster.until("the balancer is off", lambda: subprocess.run(command, check=False).returncode == 0)

    def check_level(self) -> None:
        """A cluster with shards has the highest feature level when it is ready, also after a slow start."""

        def has_level(member: dict) -> bool:
            with urllib.request.urlopen(f"http://127.0.0.1:{member['client_port']}/metrics", timeout=WITHIN_S) as answer:
                levels = re.findall(rb"^quorate_feature_level(?:_known)? (\d+)", answer.read(), re.MULTILINE)
            return len(levels) == 2 and levels[0] == levels[1]

        assert all(map(has_level, self.layout()["members"]))

    def redis(self, command: str) -> str:
        return shell(self.printed(r"redis-cli -p \d+ ") + command)


def shell(line: str) -> str:
    return subprocess.check_output(["bash", "-c", line], text=True, timeout=WITHIN_S).strip()


def occupied(port: int) -> socket.socket:
    return socket.create_server(("127.0.0.1", port))


def with_clients() -> dict[str, str]:
    """An environment with the stock clients on PATH, and without the developer's settings for them."""
    tools = [etcd_binaries(), Path(kcat()).parent, Path(consul_program()).parent]
    return {"PATH": os.pathsep.join([*map(str, tools), os.environ["PATH"]]), "CHECKPOINT_DISABLE": "1", "QUORATE_CONTEXT": ""}


@pytest.mark.parametrize(
    ("name", "nodes", "has_large_records"),
    [
        ("README.md", 1, False),
        ("docs/etcd/start.md", 1, False),
        ("docs/redis/start.md", 2, False),
        ("docs/kafka/start.md", 3, False),
        ("docs/services/start.md", 1, False),
        pytest.param("docs/kafka/start.md", 5, True, marks=pytest.mark.full),
    ],
)
def test_a_first_page_shows_what_its_commands_print(cluster, name, nodes, has_large_records):
    up = Up(cluster, nodes)
    # An election could fail a command. A single node holds none, and a long timeout would delay its start.
    variables = {"QUORATE_ELECTION_TIMEOUT": "5000"} if nodes > 1 else {}
    up.start("--kafka", "--kafka-port-offset=6", "--redis-port-offset=2", **variables)
    up.check_level()
    if nodes > 1:
        up.stop_balancer()
    offsets = {"2379": 0, "6379": 2, "6390": 13, "9092": 6}
    page = (README.parent / name).read_text().replace("target/release/quorate", "quorate")
    page = re.sub(rf"\b({'|'.join(offsets)})\b", lambda port: str(up.port + offsets[port[0]]), page)
    if not has_large_records:
        page = re.sub(r"## Large records\n.*?\n(?=## )", "", page, flags=re.DOTALL)
    # These functions replace the default ports and timeouts. With --no-raw, redis-cli prints as it does on a terminal.
    preamble = f"""
        quorate() {{ '{cluster.binary}' "$@" --endpoints 127.0.0.1:{up.port} --timeout {WITHIN_S}s; }}
        {PATIENT_CLIENTS}
        redis-cli() {{ command redis-cli --no-raw -p {up.port + 2} "$@"; }}
    """
    check_page(page, with_clients(), preamble)


@pytest.mark.parametrize("example", ["echo a\nb", "echo a", "true\na", "echo a b\n…", "echo a >&2", "false | cat"])
def test_a_page_with_wrong_output_or_a_failing_command_is_noticed(example):
    with pytest.raises(AssertionError, match="the command exits"):
        check_page(f"```console\n$ echo id 7\nid …\n$ {example}\n```\n", os.environ)


def test_the_printed_commands_use_each_api_and_restart_a_killed_node(cluster):
    up = Up(cluster, nodes=3)
    up.start(QUORATE_ELECTION_TIMEOUT="5000")
    up.stop_balancer()
    assert shell(up.printed("redis-cli .*")) == "OK"
    assert shell(up.printed(".* put greeting .*") + f" --timeout {WITHIN_S}s") == "OK"
    assert "hello" in shell(up.printed(".* get greeting .*") + f" --timeout {WITHIN_S}s")
    logs = list(up.file.parent.glob("n?/data/log/*1.segment"))
    assert [it.stat().st_size for it in logs] == [2 << 20] * 3

    shell(up.printed("kill -9 .*"))
    name = up.printed(r"n\d(?= was ended)")
    shell(up.printed("(?<=to restart it: ).*"))
    up.printed(f"{name} was started again")
    port = up.printed(rf"{name} +\d+ +http.*").split()[-2]
    cluster.until(f"{name} serves again", lambda: shell(f"redis-cli -p {port} get greeting || true") == "hello")


@pytest.mark.parametrize("runs_checks", [False, pytest.param(True, marks=pytest.mark.full)])
def test_the_commands_of_the_readme_work_beside_a_cluster_on_the_default_ports(cluster, runs_checks):
    if subprocess.run(["unshare", "-rn", "true"], check=False).returncode != 0:
        pytest.skip("this user may not make a network of its own")
    up = Up(cluster)
    up.size, up.server.words = [], ["unshare", "-rn", sys.executable, "-c", WITH_LOOPBACK, *up.server.words]
    up.start(QUORATE_ELECTION_TIMEOUT="5000")
    beside = ["nsenter", f"--target={up.process.pid}", "--user", "--net", "--preserve-credentials"]
    up.stop_balancer(*beside)

    preamble = f"""{PATIENT_CLIENTS}quorate() {{ '{cluster.binary}' "$@" --timeout {WITHIN_S}s; }}"""
    check_page(README.read_text().replace("target/release/quorate", "quorate"), with_clients(), preamble, beside)

    # A command that names a cluster never uses the default ports.
    dead = f"unix://{cluster.directory}/dead"
    for line in "topic list", "task info mail":
        command = f"QUORATE_ENDPOINTS={dead} {' '.join(beside)} {cluster.binary} {line} 2>&1"
        assert "cannot connect" in shell(f"! {command}")

    lab = cluster.cleanup.enter_context(subprocess.Popen([*beside, cluster.binary, "lab", "serve"], stdout=subprocess.PIPE, text=True))
    cluster.cleanup.callback(lab.kill)
    assert "http://127.0.0.1:8640/" in lab.stdout.readline()

    checks = [it for it in re.findall(r"`cargo run --release -- ([^`]+)`", README.read_text()) if it != "lab serve"]
    assert {it.split()[0] for it in checks} == {"torture", "simulate", "explore"}
    for check in checks if runs_checks else []:
        subprocess.run([*beside, cluster.binary, *check.split()], cwd=cluster.directory, check=True, timeout=10 * WITHIN_S)


def test_a_taken_port_moves_the_redis_ports_of_all_nodes_for_good(cluster):
    up = Up(cluster, nodes=2)
    up.start("--redis", "--redis-port-offset=2")
    assert up.redis("set k v") == "OK"
    up.stop()
    # The second node's port for cluster clients.
    with closing(occupied(up.port + 13)):
        up.start()
        offset = up.layout()["redis_port_offset"]
        up.printed(f"port {up.port + 13}.*--redis-port-offset {offset}")
        for member in up.layout()["members"]:
            assert shell(f"redis-cli -p {member['client_port'] + offset} get k") == "v"
        up.stop()
    up.start()
    assert up.layout()["redis_port_offset"] == offset != 2


@pytest.mark.parametrize(("offset", "reason"), [("2", "in use"), ("1", "n1 needs"), ("65535", "beyond 65535")])
def test_an_explicit_offset_that_cannot_be_used_is_an_error(cluster, offset, reason):
    up = Up(cluster)
    with closing(occupied(up.port + 2)):
        up.launch(QUORATE_REDIS_PORT_OFFSET=offset)
        assert up.process.wait(WITHIN_S) == 1
    up.printed(f"{reason}.*--redis=false")
    assert not up.file.exists()


@pytest.mark.parametrize(("flags", "variable"), [(["--redis=false"], "true"), ([], "0")])
def test_redis_can_be_switched_off_and_stays_off(cluster, flags, variable):
    up = Up(cluster)
    with closing(occupied(up.port + 2)):
        up.start(*flags, QUORATE_REDIS=variable, QUORATE_REDIS_PORT_OFFSET="2")
    up.stop()
    up.start()
    assert "redis-cli" not in up.log.read_text()


def test_a_cluster_of_an_earlier_release_serves_redis_and_the_registry_only_on_request(cluster):
    up = Up(cluster)
    member = {"name": "n1", "client_port": up.port, "peer_port": up.port + 1, "pid": None}
    up.file.parent.mkdir()
    up.file.write_text(json.dumps({"version": 1, "base_port": up.port, "token": "quorate-up", "members": [member]}))
    up.start()
    assert not re.search("redis-cli|DNS", up.log.read_text())
    up.stop()
    up.start("--consul", QUORATE_REDIS="true", QUORATE_REDIS_PORT_OFFSET="2")
    up.printed("DNS port")
    assert shell(f"redis-cli -p {up.port + 2} set k v") == "OK"


def test_two_clusters_side_by_side_have_their_own_keys(cluster):
    first = Up(cluster)
    first.start()
    second = Up(cluster)
    second.start()
    assert first.redis("set k v") == "OK"
    assert second.redis("exists k") == "0"


@pytest.mark.parametrize(("variables", "shards"), [({}, 4), ({"QUORATE_REDIS_SHARDS": "2"}, 2)])
def test_redis_begins_with_four_shards_unless_a_variable_says_otherwise(cluster, variables, shards):
    up = Up(cluster)
    up.start(**variables)
    assert len(json.loads(shell(f"{cluster.binary} shards list --json --endpoints 127.0.0.1:{up.port}"))) == shards


def test_another_base_port_serves_kafka_on_request_and_within_its_own_ports(cluster):
    up = Up(cluster, nodes=2)
    up.start("--redis=false")
    assert "kcat" not in up.log.read_text()
    up.stop()
    with closing(occupied(up.port + 16)):
        up.launch("--kafka", "--kafka-port-offset=6")
        assert up.process.wait(WITHIN_S) == 1
        up.printed("in use.*--kafka=false")
        up.start("--kafka")
    up.printed(f"port {up.port + 16}.*--kafka-port-offset 7")
    shell(up.printed("echo hello .*").replace("kcat", kcat()))
    assert shell(f"{cluster.binary} topic consume orders --brokers 127.0.0.1:{up.port + 17}") == "hello"


def test_the_registry_is_served_with_dns_and_probes_of_this_machine(cluster):
    up, service = Up(cluster), Probed(cluster)
    with closing(socket.socket(type=socket.SOCK_DGRAM)) as taken:
        taken.bind(("127.0.0.1", up.port + 8))
        up.launch("--dns-port-offset=8")
        assert up.process.wait(WITHIN_S) == 1
        up.printed("in use.*--consul=false")
        up.start("--redis=false")
    up.printed(f"port {up.port + 8}.*--dns-port-offset 9")
    shell(up.printed("curl .*"))
    lookup = up.printed("dig .*").replace("dig", dig())
    cluster.until("DNS has the instance", lambda: shell(lookup).startswith("1 1 8080 "))
    Agent(up.port).register("probed", "probed", Check=service.check("/"))
    cluster.until("the check passes", lambda: Agent(up.port).passing("probed"))
    up.stop()
    up.start("--consul=false", "--dns-port-offset=7")
    up.printed("--dns-port-offset has no effect")


@pytest.mark.parametrize(("nodes", "flags"), [(1, []), pytest.param(3, ["--secure"], marks=pytest.mark.full)])
def test_the_demo_fills_each_api_and_goes_on_without_the_first_node(cluster, nodes, flags):
    up = Up(cluster, nodes)
    up.start("--demo", "--redis-port-offset=2", *flags)
    login = f". {up.file.parent}/root.env;" if flags else ""

    def said(line):
        return shell(f"{login} {cluster.binary} {line} --endpoints 127.0.0.1:{up.port + 10 * (nodes - 1)} || true")

    growing = {"get demo/workers/ --prefix": "packing", "task list demo:mail": "receipt-", "topic consume demo-orders": "teapots"}
    for line, word in (growing | {"group list": "demo-billing", "topic consume demo-config": "EUR", "service list": "demo-web"}).items():
        cluster.until(line, lambda line=line, word=word: word in said(line))
    if nodes > 1:
        shell(f"kill -9 {up.layout()['members'][0]['pid']}")
        for line in growing:
            seen = set()
            cluster.until(f"{line} changes", lambda line=line, seen=seen: seen.add(said(line)) or len(seen) > 4)
    up.stop()
    assert up.process.returncode == 0
