"""Clusters that are set up again with the same flags, and the volumes that are left of them."""

import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from clusters import Cluster
from nodes import WITHIN_S, Node

HOLDS_IDENTITY = "this node holds the cluster's identity"


def await_identity(cluster: Cluster, count: int = 1, nodes: Sequence[Node] = ()) -> None:
    """Waits until root has listed these nodes, or else all, as holders of the identity, in so many clusters."""

    def holds(node: Node) -> bool:
        # A follower may repeat its request, and so the line, until it has heard that the entry is committed.
        return sum(HOLDS_IDENTITY in run for run in node.log.read_text().split("node started")) >= count

    cluster.until("all hold the identity", lambda: all(map(holds, nodes or cluster.nodes)))


def restart_all(cluster: Cluster, between: Callable[[], None] = lambda: None) -> None:
    for node in cluster.nodes:
        node.kill()
    between()
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        cluster.await_ready(node)


def set_up_again(cluster: Cluster, fill: Callable[[], None] = lambda: None) -> Path:
    """Starts all nodes with new disks, which `fill` may prepare. Returns the earlier volume of the last node."""
    volume = cluster.directory / "earlier-volume"

    def replace_disks() -> None:
        Path(cluster.nodes[-1].flags["--data-dir"]).rename(volume)
        for node in cluster.nodes[:-1]:
            shutil.rmtree(node.flags["--data-dir"])
        fill()

    restart_all(cluster, replace_disks)
    return volume


def attach(node: Node, volume: Path) -> None:
    """Gives a node that was stopped another volume."""
    shutil.rmtree(node.flags["--data-dir"])
    volume.rename(node.flags["--data-dir"])


def await_refusal(node: Node) -> str:
    """Waits until a node has ended because of its disk. Returns its last words."""
    assert node.process.wait(WITHIN_S) == 1
    said = node.log.read_text().rpartition("node started")[2]
    assert "holds the data of another cluster that was set up with the same flags" in said, said
    return said


def start_as_advised(cluster: Cluster, node: Node) -> None:
    """Does what the refusal says."""
    shutil.rmtree(node.flags["--data-dir"])
    node.flags["--initial-cluster-state"] = "existing"
    node.start()
    cluster.await_ready(node)
