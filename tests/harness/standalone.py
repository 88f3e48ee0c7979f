"""The runner behind the `script` fixture, for tests that are programs of their own."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

TIMEOUT_S = 1800
STOP_TIMEOUT_S = 30
SKIPPED = 77
# Some scripts need pip, which pytest's virtual environment may lack.
PYTHON = Path(sys.base_prefix) / "bin" / "python3"


def run_script(folder: Path, binary: str, name: str, *arguments: str, **variables: str) -> None:
    """Runs `folder/name BINARY ARGUMENTS` with these environment variables, and fails the test unless it exits with 0."""
    interpreter = [PYTHON] if name.endswith(".py") else []
    command = [*interpreter, folder / name, binary, *arguments]
    environment = os.environ | {"PYTHONUNBUFFERED": "1"} | variables
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment, start_new_session=True)
    try:
        status = process.wait(TIMEOUT_S)
    finally:
        stop_group(process)
    if status == SKIPPED:
        pytest.skip(f"{name} cannot run on this machine")
    if status != 0:
        pytest.fail(f"{name} exited with {status}", pytrace=False)


def stop_group(process: subprocess.Popen[bytes]) -> None:
    """Lets an unfinished script clean up, and then kills the servers that it has left behind."""
    for ending in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, ending)
            process.wait(STOP_TIMEOUT_S)
