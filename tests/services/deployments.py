"""What runs around a registry in the tests: instances of a service, Traefik and the `consul` command."""

from __future__ import annotations

import os
import subprocess
import sys
import urllib.request
from collections.abc import Sequence
from http.client import HTTPException
from typing import NamedTuple

from clusters import Cluster
from consul_programs import HERE, consul_program
from local_cluster import free_base_port, traefik_program
from nodes import WITHIN_S
from registries import Agent, launch


class Instance(NamedTuple):
    """A process of `applications/instance.py`."""

    name: str
    port: int
    process: subprocess.Popen[bytes]


def fetch(port: int, path: str = "/", host: str = "127.0.0.1") -> str | None:
    """The body of a successful GET on 127.0.0.1, with this `Host` header."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers={"Host": host})
    try:
        with urllib.request.urlopen(request, timeout=WITHIN_S) as response:
            return response.read().decode()
    except (OSError, HTTPException):
        return None


def start_instance(cluster: Cluster, name: str, renew_at: Sequence[Agent] = ()) -> Instance:
    """Starts an instance, without registering it."""
    port = free_base_port(1)
    ports = [str(port), *(str(agent.port) for agent in renew_at)]
    process = launch(cluster, name, [sys.executable, HERE / "applications" / "instance.py", name, *ports])
    cluster.until(f"{name} answers", lambda: fetch(port) == name)
    return Instance(name, port, process)


def start_traefik(cluster: Cluster, agent: Agent, *options: str) -> int:
    """Starts Traefik, and returns its port. It routes by the `Host` header, which is a service's name."""
    port = free_base_port(1)
    command = [
        traefik_program(),
        "--global.checkNewVersion=false",
        "--global.sendAnonymousUsage=false",
        f"--entryPoints.web.address=127.0.0.1:{port}",
        f"--providers.consulCatalog.endpoint.address={agent.address}",
        *(f"--providers.consulCatalog.{option}" for option in options),
    ]
    launch(cluster, "traefik", command, cwd=cluster.directory)
    return port


def environment(agent: Agent) -> dict[str, str]:
    """The variables that point the `consul` command and the Go client at this agent, and at nothing else."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("CONSUL_")}
    token = {"CONSUL_HTTP_TOKEN": agent.token} if agent.token else {}
    return inherited | token | {"CONSUL_HTTP_ADDR": agent.address, "CHECKPOINT_DISABLE": "1"}


def consul_command(agent: Agent, *words: str, text: str = "", code: int = 0) -> str:
    """What the `consul` command prints. It must exit with `code`."""
    command, variables = [consul_program(), *words], environment(agent)
    done = subprocess.run(command, input=text, capture_output=True, text=True, env=variables, timeout=WITHIN_S, check=False)
    assert done.returncode == code, (words, done.stdout, done.stderr)
    return (done.stdout + done.stderr).strip()
