"""A cluster of `clusters` with the interface of `local_cluster`, so that one script runs against Quorate, etcd or Kafka."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import clusters
from local_cluster import NODES, Cluster, is_healthy
from nodes import wait_until
from resharding import Resharding, wait_for_rest

# Benchmarks measure how long a start takes.
POLL_EVERY_S = 0.02


class QuorateCluster(Cluster):
    """`quorate up`; with shards that split and move, if the environment asks for that (see `resharding`)."""

    def __init__(self, binary: str | Path, directory: Path, nodes: int = NODES, flags: Sequence[str] = ()) -> None:
        super().__init__(directory, nodes)
        self.binary, self.flags = Path(binary).resolve(), list(flags)
        self.harness = clusters.Cluster(str(self.binary), self.directory)
        self.shards = os.environ.get("RESHARD")
        self.resharding: Resharding | None = None
        # Replicas can move only where a member has none.
        self.replicas = max(1, min(3, nodes - 1))

    def another(self, directory: Path) -> QuorateCluster:
        """A cluster of the same binary and size. Each node has all shards, so that one that is cut off can read every key."""
        cluster = QuorateCluster(self.binary, directory, self.nodes)
        cluster.replicas = self.nodes
        return cluster

    def start(self) -> None:
        size = ["--nodes", str(self.nodes), "--base-port", str(self.base_port)]
        shards = ["--shards", self.shards] if self.shards else []
        self.up = self.harness.prepare_up(self.directory / "cluster", [*size, *shards, *self.flags])
        # Comparisons with etcd run without the other APIs. Variables, because earlier releases refuse the flags.
        self.up.environment = {name: os.environ.get(name, "false") for name in ("QUORATE_REDIS", "QUORATE_CONSUL")}
        self.up.start()

    def switch(self, shards: int) -> None:
        """Starts all nodes again, so that their keys go into so many shards. Returns when these are at rest."""
        self.stop()
        self.flags += ["--shards", str(shards)]
        self.start()
        self.wait_until_healthy()
        wait_for_rest(self.endpoints()[0])

    def wait_until_healthy(self) -> None:
        wait_until([self.up], "all nodes are healthy", lambda: all(map(is_healthy, self.endpoints())), pause_max_s=POLL_EVERY_S)
        if self.shards and not self.resharding:
            self.resharding = Resharding(self.endpoints(), self.replicas)
            self.resharding.start()

    def stop(self) -> None:
        if self.resharding:
            print(f"{self.shards} shards at first; {self.resharding.stop()}")
        self.harness.cleanup.close()

    def pids(self) -> list[int]:
        """The process of each node, in order."""
        return [member["pid"] for member in self.up.layout()["members"]]
