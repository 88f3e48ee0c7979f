"""The fixtures of all system tests. `QUORATE_BINARY` names the binary; the default is the one that `cargo test` builds."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from clusters import Cluster
from local_cluster import TARGET, release_ports
from s3_relay import Relay
from s3_server import S3Server
from standalone import run_script

pytest_plugins = ["release_fixtures"]


def pytest_configure() -> None:
    # SIGTERM unwinds a test as Ctrl-C does, so that its servers are stopped.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # These defaults follow the host's cores and memory, and no verdict may. A test's own flags and variables still win.
    os.environ.setdefault("QUORATE_EVENT_LOOPS", "1")
    os.environ.setdefault("QUORATE_MEMORY", "8GiB")
    # No test may reach the cluster of the developer's current context.
    os.environ["QUORATE_CONTEXT"] = ""


def pytest_runtest_logfinish() -> None:
    release_ports()


@pytest.fixture(scope="session")
def binary() -> str:
    # Nodes must not inherit the variable: they read QUORATE_* as their flags.
    path = Path(os.environ.pop("QUORATE_BINARY", "") or TARGET / "debug" / "quorate").absolute()
    if not os.access(path, os.X_OK):
        pytest.exit(f"{path} is not a program: run `cargo build`, or set QUORATE_BINARY")
    return str(path)


@pytest.fixture
def cluster(binary: str, tmp_path: Path) -> Iterator[Cluster]:
    with closing(Cluster(binary, tmp_path)) as made:
        yield made


@pytest.fixture
def s3(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[S3Server]:
    """A running S3 server. The test's nodes and commands inherit its endpoint and credentials, and no other setting of AWS."""
    server = S3Server(tmp_path)
    for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name, value in server.environment.items():
        monkeypatch.setenv(name, value)
    try:
        server.start()
        yield server
    finally:
        server.stop()


@pytest.fixture
def relay(s3: S3Server) -> Iterator[Relay]:
    """A relay before the S3 server, which passes all requests on until it gets a rule."""
    with closing(Relay(s3.port)) as made:
        yield made


@pytest.fixture
def script(binary: str, request: pytest.FixtureRequest) -> Callable[..., None]:
    """Runs a standalone script of the test's folder: `script(name, *arguments, **variables)`."""
    return partial(run_script, request.path.parent, binary)
