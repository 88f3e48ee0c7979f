"""The fixtures of the registry's tests. With `REGISTRY=consul`, those that use `start_registry` test a real Consul instead."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence

import pytest
from clusters import Cluster
from registries import Agent, start_consul, start_quorate


@pytest.fixture(scope="session")
def start_registry() -> Callable[..., list[Agent]]:
    """`start_registry(cluster, count, arguments)`. Running a test against Consul shows that the test itself is right."""

    def start(cluster: Cluster, count: int = 1, arguments: Sequence[str] = ()) -> list[Agent]:
        if os.environ.get("REGISTRY") == "consul":
            return start_consul(cluster, count)
        return start_quorate(cluster, count, arguments)

    return start


@pytest.fixture
def consul(cluster: Cluster) -> Agent:
    """A real Consul, to compare with."""
    return start_consul(cluster)[0]
