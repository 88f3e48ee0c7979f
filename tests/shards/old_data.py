#!/usr/bin/env python3
"""Switches the clusters that commit 775201b has written to shards, splits these, and reads everything back.

    tests/shards/old_data.py target/release/quorate

The data and what must be read back are those of `tests/compat/775201b`: keys at old revisions, changes, leases and users.
"""

from __future__ import annotations

import json
import sys
import tempfile
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tools"))
from local_cluster import stop_when_terminated
from resharding import ask, wait_for_rest

COMPAT = ROOT / "tests" / "compat" / "775201b"


def load_check() -> Any:
    module = ModuleType("check")
    module.__file__ = str(COMPAT / "check")
    SourceFileLoader("check", module.__file__).exec_module(module)
    return module


def switch(check: Any, binary: str, folder: str, wanted: dict[str, Any]) -> tuple[int, int]:
    """Returns how many rows were compared, and how many shards there are in the end."""
    commands, ports = wanted["commands"], wanted.get("client_ports", ())
    with check.Cluster(binary, folder, [f"{command} --shards 3" for command in commands], ports) as nodes:
        # This goes on while the keys go into shards.
        compared = check.verify(nodes, wanted)
        endpoint, token = f"127.0.0.1:{nodes[0].port}", nodes[0].token or ""
        for shard in wait_for_rest(endpoint, token):
            if int(shard.get("keys", 0)) > 1:
                ask(endpoint, "shards/splitrange", token, id=shard["id"])
        compared += check.verify(nodes, wanted)
        count = len(wait_for_rest(endpoint, token))
        check.write_on(nodes, 1)
        check.hold_together(nodes)
    # The flag is needed only once.
    with check.Cluster(binary, folder, commands, ports) as nodes:
        compared += check.verify(nodes, wanted)
        check.try_users(nodes, wanted)
        check.write_on(nodes, 2)
    return compared, count


def main() -> None:
    stop_when_terminated()
    check, binary = load_check(), str(Path(sys.argv[1]).resolve())
    manifest = json.loads((COMPAT / "manifest.json").read_text())
    check.claim(manifest["ports"])
    counts = []
    for name, wanted in manifest["sets"].items():
        if name == "backup":
            continue
        with tempfile.TemporaryDirectory(prefix="quorate-shards-") as folder:
            check.unpack(COMPAT / f"{name}.tar.xz", folder)
            compared, count = switch(check, binary, folder, wanted)
        print(f"{name}: {count} shards, {compared} rows read back")
        counts.append(count)
    assert max(counts) == 6, "no data set had all its shards split"


if __name__ == "__main__":
    main()
