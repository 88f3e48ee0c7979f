"""Standbys of a cluster's archive. Their nodes are among the cluster's `nodes` only once they have taken over."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from clusters import Cluster, node_ports
from nodes import WITHIN_S, Node, wait_until
from restore_points import next_point
from restoring import at, run

Report = dict[str, Any]


class Standby:
    """Starts so many members, and does not wait. `arguments` are those of the cluster that they become."""

    def __init__(self, cluster: Cluster, archive: Path | str, count: int, arguments: Sequence[str], name: str = "west") -> None:
        self.cluster, self.archive, self.name = cluster, archive, name
        ports = node_ports(count)
        directory = cluster.directory / f"{name}-{ports[0]}"
        directory.mkdir()
        flags = [*arguments, f"--standby-of={archive}", f"--initial-cluster-token={name}"]
        self.nodes: list[Node] = [cluster.prepare(ports, flags, index=index, directory=directory) for index in range(count)]
        cluster.cleanup.callback(self._print_logs)
        for node in self.nodes:
            node.start()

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

    def switch(self) -> Report:
        """Switches from the cluster's present nodes to the standby, and returns the command's output."""
        words = "standby", "switch", f"--name={self.name}", f"--wait={WITHIN_S}s", "--json", *at(self.cluster.nodes[0])
        output: Report = json.loads(run(self.cluster, *words).stdout)
        self.take_over()
        return output

    def take_over(self) -> None:
        """Waits until the running members serve, and makes them the cluster's nodes."""
        self.cluster.nodes = [node for node in self.nodes if node.process.poll() is None]
        for node in self.cluster.nodes:
            self.cluster.await_ready(node)

    def _print_logs(self) -> None:
        for node in self.nodes:
            print(f"--- {node.name} of {self.name}\n{node.log.read_text()[-3000:]}")


def await_fence(nodes: Sequence[Node]) -> None:
    """Waits until these nodes refuse writes."""

    def is_fenced(node: Node) -> bool:
        try:
            return node.metric("quorate_fenced") == 1
        except OSError:
            return False

    wait_until(nodes, "the old cluster is fenced", lambda: all(map(is_fenced, nodes)))
