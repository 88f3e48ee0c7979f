"""`quorate agent` as a process that a test can kill, cut off and start again."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from clusters import Cluster
from consul_programs import DNS_PORT_OFFSET
from local_cluster import free_base_port
from nodes import WITHIN_S
from proxies import Proxy
from registries import Agent, launch


class HostAgent:
    """The agent of one host. Its lease outlasts every test, unless a flag names another `--ttl`."""

    def __init__(self, cluster: Cluster, name: str, *flags: str, prefix: Sequence[str] = ()) -> None:
        self.cluster, self.name, self.flags, self.prefix, self.binary = cluster, name, list(flags), prefix, cluster.binary
        self.endpoints = [f"127.0.0.1:{node.port}" for node in cluster.nodes]
        self.port = free_base_port(1)
        self.api, self.dns_port = Agent(self.port), self.port + DNS_PORT_OFFSET
        self.port_flags = [f"--listen={self.api.address}", f"--listen-dns=127.0.0.1:{self.dns_port}"]
        self.files, self.log = cluster.directory / f"{name}.d", cluster.directory / f"{name}.log"
        self.files.mkdir(exist_ok=True)
        self.proxies: list[Proxy] = []

    @property
    def data_dir(self) -> Path:
        return self.cluster.directory / self.name

    def configure(self, **keys: object) -> HostAgent:
        """Writes the file `agent.json`."""
        (self.files / "agent.json").write_text(json.dumps(keys))
        return self

    def behind_proxies(self) -> HostAgent:
        """Lets the agent reach the members only through proxies, which `cut_off` can cut."""
        self.proxies = [Proxy(self.cluster, int(it.rpartition(":")[2])) for it in self.endpoints]
        self.endpoints = [it.address for it in self.proxies]
        self.flags.append("--only-endpoints")
        return self

    def cut_off(self, is_cut: bool = True) -> None:
        for proxy in self.proxies:
            proxy.is_cut = is_cut

    def launch(self) -> HostAgent:
        """Starts the process, and does not wait."""
        words = [f"--node={self.name}", f"--data-dir={self.data_dir}", f"--config-dir={self.files}", "--ttl=1h"]
        words += [f"--endpoints={','.join(self.endpoints)}", *self.port_flags]
        self.process = launch(self.cluster, self.name, [*self.prefix, self.binary, "agent", *words, *self.flags])
        return self

    def start(self) -> HostAgent:
        """Starts the process, and waits until it answers for its host. A new agent does so once the host has joined."""

        def has_joined() -> bool:
            assert self.process.poll() is None, self.log.read_text()
            return self.api.call("GET", "agent/self").status in (200, 403)

        self.launch()
        self.cluster.until(f"{self.name} has joined", has_joined)
        return self

    def refusal(self) -> str:
        """What a start prints that must be refused."""
        self.log.unlink(missing_ok=True)
        assert self.launch().process.wait(WITHIN_S) == 2
        return self.log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """Sends SIGTERM and returns the exit code."""
        self.process.terminate()
        return self.process.wait(WITHIN_S)


def healthy_hosts(api: Agent, service: str = "web") -> list[str] | None:
    """The nodes of a service's passing instances; None if there is no answer."""
    reply = api.call("GET", f"health/service/{service}?passing")
    return [it["Node"]["Node"] for it in reply.json()] if reply.status == 200 else None


def statuses(api: Agent, path: str = "agent/checks") -> dict[str, str]:
    """The status of each check in a list, without the agent's own."""
    found = api.get(path)
    return {it["CheckID"]: it["Status"] for it in (found.values() if isinstance(found, dict) else found) if it["CheckID"] != "serfHealth"}


def take_lock(api: Agent, key: str) -> None:
    """Acquires a key with a session that ends with its host."""
    assert api.put(f"kv/{key}?acquire={api.put('session/create')['ID']}")


def enable_users(cluster: Cluster) -> Agent:
    """Enables users on members with a low `--bcrypt-cost`, and returns the first member's API for root."""
    for words in ("user add root:secret", "user grant-role root root", "auth enable"):
        assert cluster.nodes[0].command(*words.split()) is not None, words
    return Agent(cluster.nodes[0].port, "root:secret")


def new_token(root: Agent, name: str, rules: str) -> dict[str, str]:
    root.put("acl/policy", {"Name": name, "Rules": rules})
    return dict(root.put("acl/token", {"Policies": [{"Name": name}]}))
