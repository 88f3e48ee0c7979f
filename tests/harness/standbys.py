"""Standbys of a cluster's archive. Their nodes are among the cluster's `nodes` only once they have taken over."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from clusters import Cluster, http, node_ports
from nodes import WITHIN_S, Node, wait_until
from restore_points import next_point
from restoring import at, run

Report = dict[str, Any]


class Standby:
    """The members of a standby, which may still be starting."""

    def __init__(self, cluster: Cluster, archive: Path | str, nodes: Sequence[Node], name: str) -> None:
        self.cluster, self.archive, self.nodes, self.name = cluster, archive, list(nodes), name

    def reports(self) -> list[Report]:
        """What `quorate standby status` says of each member."""
        standbys = json.loads(run(self.cluster, "standby", "status", self.archive, f"--name={self.name}", "--json").stdout)
        return [member for standby in standbys for member in standby["members"]]

    def until(self, what: str, condition: Callable[[Report], bool]) -> None:
        """Waits until the reports of all running members pass a test."""
        running = [node for node in self.nodes if node.process.poll() is None]
        wait_until(running, what, lambda: {it.name for it in running} <= {it["name"] for it in self.reports() if condition(it)})

    def catch_up(self, *flags: str) -> None:
        """Waits until the running members have all writes that are acknowledged by now."""
        start_ms = next_point(self.cluster, self.archive, *flags)["start_ms"]
        self.until("the standby has caught up", lambda it: it["state"] == "following" and it["complete_until_ms"] >= start_ms)

    def try_promote(self, *flags: str, code: int = 1) -> subprocess.CompletedProcess[str]:
        return run(self.cluster, "standby", "promote", self.archive, f"--name={self.name}", f"--wait={WITHIN_S}s", *flags, code=code)

    def promote(self, *flags: str) -> Report:
        """Promotes the standby, and returns the command's output."""
        output: Report = json.loads(self.try_promote("--json", *flags, code=0).stdout)
        self.take_over()
        return output

    def switch(self) -> tuple[Report, Standby]:
        """Switches from the cluster's present nodes. Returns the command's output, and the standby that those nodes become."""
        old = self.cluster.nodes
        words = "standby", "switch", f"--name={self.name}", f"--wait={WITHIN_S}s", "--json", *at(old[0])
        output: Report = json.loads(run(self.cluster, *words).stdout)
        self.take_over()
        return output, Standby(self.cluster, self.archive, old, f"former-{output['timeline'] - 1}")

    def take_over(self) -> None:
        """Waits until the running members serve, and makes them the cluster's nodes."""
        self.cluster.nodes = [node for node in self.nodes if node.process.poll() is None]
        wait_until(self.cluster.nodes, "the members have left the standby", lambda: all(map(is_promoted, self.cluster.nodes)))
        for node in self.cluster.nodes:
            self.cluster.await_ready(node)


def start_standby(cluster: Cluster, archive: Path | str, count: int, arguments: Sequence[str], name: str = "west") -> Standby:
    """Starts so many members, and does not wait. `arguments` are those of the cluster that they become."""
    ports = node_ports(count)
    directory = cluster.directory / f"{name}-{ports[0]}"
    directory.mkdir()
    flags = [*arguments, f"--standby-of={archive}", f"--initial-cluster-token={name}"]
    nodes = [cluster.prepare(ports, flags, index=index, directory=directory) for index in range(count)]
    for node in nodes:
        cluster.cleanup.callback(print_log, node, name)
        node.start()
    return Standby(cluster, archive, nodes, name)


def print_log(node: Node, standby: str) -> None:
    print(f"--- {node.name} of {standby}\n{node.log.read_text()[-3000:]}")


def is_promoted(node: Node) -> bool:
    status, metrics = http(node, "/metrics")
    return status == 200 and "quorate_feature_level" in metrics and "quorate_standby_point" not in metrics


def kept_shards(node: Node) -> int:
    """How many shards a former source has kept, when it has last become a standby."""
    return int(re.findall(r"the standby keeps the shards.*kept=(\d+)", node.log.read_text())[-1])


def await_fence(nodes: Sequence[Node]) -> None:
    """Waits until these nodes refuse writes."""

    def is_fenced(node: Node) -> bool:
        try:
            return node.metric("quorate_fenced") == 1
        except OSError:
            return False

    wait_until(nodes, "the old cluster is fenced", lambda: all(map(is_fenced, nodes)))
