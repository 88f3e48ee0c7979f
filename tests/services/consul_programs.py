"""Installs Consul and its stock clients in the cache, and runs that Consul on 127.0.0.1."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from kafka_programs import required
from local_cluster import conda_program, go_programs, maven_jars, python_with
from servers import install_from_debian

HERE = Path(__file__).resolve().parent
CONSUL_VERSION = "1.7.3"
# How far above a node's first port it serves DNS.
DNS_PORT_OFFSET = 7


def consul_program() -> str:
    return conda_program("consul", "consul", CONSUL_VERSION)


def dig() -> str:
    if not shutil.which("dig"):
        install_from_debian("bind9-dnsutils")
    return required("dig")


@cache
def python_clients() -> Path:
    """An interpreter with py-consul."""
    return python_with("consul-clients", "py-consul==1.8.0")


@cache
def go_clients() -> Path:
    """The folder of the programs `recipes` and `load`."""
    return go_programs("consul-go", HERE / "go-clients")


@cache
def spring_application() -> str:
    """The class path of `greeter.Greeter`, with Spring Boot and Spring Cloud Consul."""
    jars = maven_jars("spring-consul", HERE / "spring" / "pom.xml")
    classes = jars.with_name("classes")
    subprocess.run([required("javac"), "-cp", f"{jars}/*", "-d", classes, HERE / "spring" / "Greeter.java"], check=True)
    return f"{classes}:{jars}/*"


def consul_agent(directory: Path, name: str, port: int, servers: Sequence[int]) -> list[str]:
    """The command of the agent with this HTTP port, a server if it is one of `servers`. It joins these only, on 127.0.0.1."""
    settings = {
        **({"server": True, "bootstrap_expect": len(servers)} if port in servers else {}),
        "node_name": name,
        "data_dir": str(directory / f"consul-{name}"),
        "retry_join": [f"127.0.0.1:{other + 2}" for other in servers if other != port],
        "retry_interval": "200ms",
        **dict.fromkeys(("bind_addr", "client_addr", "advertise_addr", "advertise_addr_wan"), "127.0.0.1"),
        "ports": {"http": port, "server": port + 1, "serf_lan": port + 2, "dns": port + DNS_PORT_OFFSET, "serf_wan": -1},
        "disable_update_check": True,
        # What Consul's manual advises for production.
        "performance": {"raft_multiplier": 1},
        # All clients come from one address.
        "limits": {"http_max_conns_per_client": 10_000},
        "log_level": "warn",
    }
    file = directory / f"consul-{name}.json"
    file.write_text(json.dumps(settings))
    return [consul_program(), "agent", f"-config-file={file}"]


def nomad_program() -> str:
    return conda_program("nomad", "nomad", "1.11.3")


def vault_program() -> str:
    return conda_program("vault", "vault", "1.21.4")


def case_clients() -> Path:
    """An interpreter for the cases in `tests/service-users`."""
    return python_with("service-users", "py-consul==1.8.0", "dnspython==2.7.0", "redis==8.2.1")
