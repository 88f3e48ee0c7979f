"""The fixtures of all system tests. `QUORATE_BINARY` names the binary; the default is the one that `cargo test` builds."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from clusters import Cluster
from local_cluster import TARGET


@pytest.fixture(scope="session")
def binary() -> str:
    path = Path(os.environ.get("QUORATE_BINARY") or TARGET / "debug" / "quorate").absolute()
    if not os.access(path, os.X_OK):
        pytest.exit(f"{path} is not a program: run `cargo build`, or set QUORATE_BINARY")
    return str(path)


@pytest.fixture
def cluster(binary: str, tmp_path: Path) -> Iterator[Cluster]:
    with closing(Cluster(binary, tmp_path)) as made:
        yield made
