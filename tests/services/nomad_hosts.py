"""Nomad on three hosts, each with its agent. One host and Quorate's leader are killed: nomad_hosts.py QUORATE NOMAD

Each host has its own network and processes. `test_fleet.py` runs this script in namespaces that have no route to the outside.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from clusters import Cluster, temporary_cluster
from host_agents import HostAgent
from registries import Agent, await_registry, launch, leader_of, patiently

MEMBERS_ADDRESS, SERVER_ADDRESS = "10.83.0.1", "10.83.0.11"
SERVICE = {"Name": "web", "PortLabel": "http", "Checks": [{"Type": "http", "Path": "/", "Interval": 10**9, "Timeout": 60 * 10**9}]}
TASK = {
    "Name": "web",
    "Driver": "raw_exec",
    "Config": {"command": sys.executable, "args": ["-m", "http.server", "8080"]},
    "LogConfig": {"Disabled": True},
}
GROUP = {"Name": "web", "Networks": [{"ReservedPorts": [{"Label": "http", "Value": 8080}]}], "Services": [SERVICE], "Tasks": [TASK]}
JOB = {"ID": "web", "Type": "system", "TaskGroups": [GROUP]}


class Host:
    """The namespaces of one host. All its processes end with `init`."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        self.cluster, self.name, self.address = cluster, f"host-{number}", f"10.83.0.{10 + number}"
        self.init = launch(cluster, self.name, ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sleep", "infinity"])
        children = Path(f"/proc/{self.init.pid}/task/{self.init.pid}/children")
        cluster.until("the host has a process", lambda: bool(children.read_text()))
        pid = children.read_text().strip()
        cluster.until("the host has booted", lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n")
        self.enter = ["nsenter", f"--target={pid}", "--net", "--pid", "--mount"]
        ip([], f"link add {self.name} type veth peer name eth0 netns {pid}", f"link set {self.name} master hosts up")
        ip(self.enter, "link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up")
        agent = HostAgent(cluster, self.name, "--listen=127.0.0.1:8500", "--ttl=15s", prefix=self.enter)
        agent.endpoints = [f"{MEMBERS_ADDRESS}:{node.port}" for node in cluster.nodes]
        agent.launch()

    def call(self, port: int, method: str, path: str, body: object = None) -> Any:
        """The JSON of a call to a port on the host's loopback; None if it fails."""
        data = [] if body is None else ["--data", json.dumps(body)]
        command = [*self.enter, "curl", "--fail", "--noproxy", "*", "-X", method, *data, f"http://127.0.0.1:{port}/v1/{path}"]
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "null")

    def take_lock(self) -> None:
        def is_taken() -> bool:
            session = self.call(8500, "GET", f"session/node/{self.name}") or [self.call(8500, "PUT", "session/create")]
            return bool(session[0] and self.call(8500, "PUT", f"kv/{self.name}?acquire={session[0]['ID']}"))

        self.cluster.until(f"{self.name} has its lock", is_taken)

    def start_nomad(self, program: str) -> None:
        options = {"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,vault", "driver.allowlist": "raw_exec"}
        client = {"servers": [SERVER_ADDRESS], "network_interface": "eth0", "cpu_total_compute": 1000, "options": options}
        settings = {
            "name": self.name,
            "data_dir": str(self.cluster.directory / f"nomad-{self.name}"),
            "disable_update_check": True,
            "advertise": dict.fromkeys(("http", "rpc", "serf"), self.address),
            "server": {"enabled": self.address == SERVER_ADDRESS, "bootstrap_expect": 1, "heartbeat_grace": "1h"},
            "client": {"enabled": True, **client},
            "plugin": [{"raw_exec": {"config": {"enabled": True}}}],
        }
        file = self.cluster.directory / f"nomad-{self.name}.json"
        file.write_text(json.dumps(settings))
        # As root, Nomad would manage the machine's control groups.
        as_user = ["unshare", "--map-user=65534", "--map-group=65534"]
        environment = {"PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
        launch(self.cluster, file.stem, [*self.enter, *as_user, program, "agent", f"-config={file}"], env=environment)


def ip(prefix: list[str], *commands: str) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def start_members(cluster: Cluster) -> list[Agent]:
    for node in cluster.start(3, ("--consul",)):
        node.kill()
        node.flags["--listen-client-urls"] += f",http://{MEMBERS_ADDRESS}:{node.port}"
        node.start()
    members = [Agent(node.port) for node in cluster.nodes]
    await_registry(cluster, members)
    return members


def run(cluster: Cluster, nomad: str) -> None:
    members = start_members(cluster)
    hosts = [Host(cluster, number) for number in (1, 2, 3)]
    for host in hosts:
        host.take_lock()
        host.start_nomad(nomad)
    cluster.until("Nomad takes the job", lambda: bool(hosts[0].call(4646, "PUT", "jobs", {"Job": JOB})))

    def healthy(service: str) -> dict[str, int]:
        """The index at which each host's instance was registered."""
        entries = hosts[1].call(8500, "GET", f"health/service/{service}?passing") or []
        return {it["Node"]["Address"]: it["Service"]["CreateIndex"] for it in entries}

    def holders() -> list[str]:
        return [it["Key"] for it in patiently(cluster, members[0], "GET", "kv/?recurse").json() if "Session" in it]

    before: dict[str, int] = {}

    def runs_everywhere() -> bool:
        before.update(healthy("web"))
        return len(before) == len(healthy("nomad-client")) == 3

    cluster.until("the job runs on all hosts", runs_everywhere)
    leader = leader_of(cluster, members)
    hosts[2].init.kill()
    cluster.nodes[members.index(leader)].kill()
    members.remove(leader)
    del before[hosts[2].address]
    cluster.until("the dead host's lock is released", lambda: "host-3" not in holders())
    cluster.until("only its services are gone", lambda: healthy("web") == before and set(healthy("nomad-client")) == set(before))
    assert holders() == ["host-1", "host-2"]
    cluster.until("Nomad stops the job", lambda: bool(hosts[0].call(4646, "DELETE", "job/web")))
    cluster.until("Nomad has deregistered the job", lambda: members[0].passing("web") == set())


if __name__ == "__main__":
    if os.getpid() != 1:
        sys.exit("run this through test_fleet.py, which gives it its own namespaces")
    subprocess.run(["mount", "-t", "tmpfs", "none", "/sys/fs/cgroup"], check=True)
    # A bridge without its own address takes that of a host. When that host dies, the others lose the members for half a minute.
    ip([], "link set lo up", "link add hosts address 02:00:00:00:00:01 type bridge")
    ip([], f"address add {MEMBERS_ADDRESS}/24 dev hosts", "link set hosts up")
    with temporary_cluster(sys.argv[1]) as own:
        run(own, sys.argv[2])
