"""Runs `quorate doctor`, and waits for its findings."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any

from nodes import Node, wait_until
from servers import ServerError

# The host's disk may rightly cause these findings in any test.
IGNORE_THE_HOST = "--ignore=disk-low,disk-slow"


def await_findings(binary: str, node: Node, expected: Mapping[str, Sequence[Node]], *flags: str) -> list[dict[str, Any]]:
    """Waits until each expected kind is found on exactly its nodes. Without such kinds, it waits until nothing is found."""
    ignored = "--ignore=disk-low" if "disk-slow" in expected else IGNORE_THE_HOST
    command = [binary, "doctor", "--json", ignored, f"--endpoints=127.0.0.1:{node.port}", *flags]
    wanted = {kind: {it.name for it in nodes} for kind, nodes in expected.items()}
    runs: list[subprocess.CompletedProcess[str]] = []

    def is_found() -> bool:
        runs.append(subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False))
        if not runs[-1].stdout:
            return False
        found: dict[str, set[str]] = {}
        for finding in json.loads(runs[-1].stdout):
            assert finding["problem"] and finding["fix"], finding
            found.setdefault(finding["kind"], set()).update(finding["names"])
        assert runs[-1].returncode == int(bool(found)), runs[-1]
        return all(found.get(kind) == names for kind, names in wanted.items()) if wanted else not found

    try:
        wait_until([], f"doctor finds {wanted or 'nothing'}", is_found)
    except ServerError as error:
        raise AssertionError(f"{error}: {runs[-1]}") from None
    return list(json.loads(runs[-1].stdout))
