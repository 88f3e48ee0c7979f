"""Reads the files in `compose`, and moves their services to ports of 127.0.0.1 and to folders of a test."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from clusters import node_ports

FILES = sorted((Path(__file__).parent / "compose").glob("*.yaml"))
ADDRESS = re.compile(r"(?:(?<=://)|(?<=@))([\w.-]*):(\d+)")


@dataclass
class Service:
    """A container. The ports from `port` on are for etcd's clients, for the peers of a mere broker, and for its listeners."""

    name: str
    port: int
    volume: Path
    variables: dict[str, str]

    @property
    def settings(self) -> dict[str, str]:
        """The variables as the images write them into a server.properties."""
        own = {name: value for name, value in self.variables.items() if name.startswith("KAFKA_")}
        return {re.sub("^KAFKA_(CFG_)?", "", name).lower().replace("_", "."): value for name, value in own.items()}

    @property
    def cluster_id(self) -> str:
        return self.variables.get("CLUSTER_ID") or self.variables["KAFKA_KRAFT_CLUSTER_ID"]

    @property
    def id(self) -> int:
        return int(self.settings["node.id"])

    @property
    def advertised(self) -> dict[str, tuple[str, int]]:
        """The address of each listener for clients."""
        found = re.findall(r"(\w+)://([^:]*):(\d+)", self.settings.get("advertised.listeners", ""))
        return {name: (host, int(port)) for name, host, port in found if name != "CONTROLLER"}


def environments(file: Path) -> dict[str, dict[str, str]]:
    """The variables of each service. This reads only as much of YAML as these files use."""
    anchors: dict[str, dict[str, str]] = {}
    services: dict[str, dict[str, str]] = {}
    current: dict[str, str] = {}
    for line in file.read_text().splitlines():
        name, _, value = (part.strip() for part in line.partition(":"))
        if value.startswith("&"):
            current = anchors[value[1:]] = {}
        elif name == "<<":
            current.update(anchors[value[1:]])
        elif name.isupper() and value:
            current[name] = value.strip("'\"")
        elif re.fullmatch(r"  [\w-]+:", line):
            current = services[name] = {}
    return services


def services_of(file: Path, directory: Path) -> list[Service]:
    given = environments(file)
    first_ports = dict(zip(given, node_ports(len(given)), strict=True))
    listened = {
        name: [port for key, value in variables.items() if re.fullmatch("KAFKA_(CFG_)?LISTENERS", key) for _, port in ADDRESS.findall(value)]
        for name, variables in given.items()
    }

    def moved(service: str, name: str, value: str) -> str:
        def address(found: re.Match[str]) -> str:
            owner = found[1] if found[1] in given else service
            host = "localhost" if found[1] == "localhost" else "127.0.0.1"
            return f"{host}:{first_ports[owner] + 2 + listened[owner].index(found[2])}"

        if name.endswith("LOG_DIRS"):
            return ",".join(f"{directory / service}{folder}" for folder in value.split(","))
        return ADDRESS.sub(address, value)

    return [
        Service(service, first_ports[service], directory / service, {name: moved(service, name, it) for name, it in variables.items()})
        for service, variables in given.items()
    ]
