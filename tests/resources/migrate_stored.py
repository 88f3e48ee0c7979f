#!/usr/bin/env python3
"""Migrates data of the release 20f12496 to other numbers of event loops, and kills the node at each stage of a migration.

    tests/resources/migrate_stored.py target/release/quorate

The node has no peer that could hide a loss.
"""

import json
import os
import signal
import sys
import tarfile
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "compat" / "20f12496"))

from comparing import WAIT_S, same, soon
from nodes import Cluster, isolate
from reading import PATIENT, read, steady

RELEASE = Path(sys.path[0])
# The number of loops of each migration, and the path at whose appearance the node is killed.
KILLS = [(3, "loop-1/engine/1023"), (1, "log/staged"), (4, "loop-1/log/replaced"), (2, "MOVES"), (3, "log/replaced/REACH")]


def compare(cluster):
    for part, wanted in cluster.about["data"].items():

        def step(part=part, wanted=wanted):
            same(part, steady(cluster, read(cluster, part, wanted)), steady(cluster, wanted))

        soon(step, 30 if part in PATIENT else 0)


def kill_at(cluster, path):
    """If the moment is missed, the node is killed after its migration."""
    log, deadline = cluster.folder / "node0.log", time.monotonic() + WAIT_S
    log.unlink()
    cluster.start(cluster.about["commands"][0])
    try:
        while not path.exists() and b"node started" not in log.read_bytes():
            cluster.alive()
            assert time.monotonic() < deadline, log.read_text()
    finally:
        cluster.stop(signal.SIGKILL)


def main():
    isolate()
    about = json.loads((RELEASE / "manifest.json").read_text())["sets"]["single-killed"]
    (command,) = about["commands"]
    with tempfile.TemporaryDirectory(prefix="quorate-layout-") as folder:
        with tarfile.open(RELEASE / "single-killed.tar.xz") as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(folder)
        cluster, data = Cluster(os.path.realpath(sys.argv[1]), Path(folder), about), Path(folder, "n1")
        with cluster.running():
            soon(lambda: same("the advice", "the next restart" in Path(folder, "node0.log").read_text(), True))
        for loops, path in KILLS:
            about["commands"] = [command.replace("--event-loops 2", f"--event-loops {loops}")]
            kill_at(cluster, data / path)
            with cluster.running():
                compare(cluster)
            same("the data loops", len(list(data.glob("loop-*"))), loops)
            same("the engines in root's loop", [it.name for it in data.glob("engine/*") if it.name.isdigit()], ["1"])
            print(f"ok      {loops} data loops after a kill at {path}", flush=True)


if __name__ == "__main__":
    main()
