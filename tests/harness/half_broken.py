"""Machines that are slow, freeze or hang in a disk, and what a cluster says of them."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clusters import http
from nodes import Node

HANGS = 0
FREEZE_S = 2


class SlowDisks:
    """Give `environment` to the nodes when they start."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.library = directory, directory / "slow_disk.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, Path(__file__).with_name("slow_disk.c")], check=True)

    def environment(self, index: int) -> dict[str, str]:
        return {"LD_PRELOAD": str(self.library), "SLOW_DISK": str(self.directory / f"n{index + 1}.slow")}

    @contextmanager
    def slow(self, node: Node, seconds: float, part: str = "/") -> Iterator[None]:
        """Each sync of a path with this part takes so much longer. With `HANGS`, it waits until the end of the block."""
        rule = Path(node.environment["SLOW_DISK"])
        rule.write_text(f"{round(seconds * 1000)} {part}")
        try:
            yield
        finally:
            rule.unlink()


@contextmanager
def freezing(node: Node) -> Iterator[None]:
    """The node stands still and runs by turns."""
    is_over = threading.Event()

    def freeze() -> None:
        while not is_over.is_set():
            for how in (signal.SIGSTOP, signal.SIGCONT):
                node.process.send_signal(how)
                is_over.wait(FREEZE_S)

    thread = threading.Thread(target=freeze)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def impaired(node: Node) -> dict[int, str]:
    """The ids of the members that a node's metrics call impaired, each with its cause."""
    status, text = http(node, "/metrics")
    assert status == 200, text
    found = re.findall(r'^quorate_member_impaired{member="(\w+)",cause="([\w-]+)"} 1', text, re.MULTILINE)
    return {int(member, 16): cause for member, cause in found}


def leaders(node: Node) -> set[int]:
    """The ids of the members that lead root or any shard, as a node knows them. 0 stands for a missing leader."""
    groups: list[dict[str, str]] = []
    for route, field in ("list", "shards"), ("ranges", "ranges"), ("partitions", "partitions"):
        status, body = http(node, f"/v3/shards/{route}", b"{}")
        groups += json.loads(body).get(field, []) if status == 200 else [{}]
    status, body = http(node, "/v3/maintenance/status", b"{}")
    groups.append(json.loads(body) if status == 200 else {})
    return {int(group.get("leader", 0)) for group in groups}
