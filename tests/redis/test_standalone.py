"""The standalone scripts of the Redis API. The docstring of each says what it checks."""

import pytest
from local_cluster import free_base_port

MAIN = [
    "compare",
    "clients",
    "blocking",
    "scripts",
    "streams",
    "derived_types",
    "messages",
    "locks",
    "migration",
    "survive",
    "sleeping",
    "dead_leader",
    "needed_member",
    "event_loops",
]
FULL = [
    "other_clients",
    "libraries",
    "maxmemory",
    "many_clients",
    "limits",
    "splits",
    "grow",
    "operators",
]
# These start their nodes themselves.
WITH_PORT = {"clients", "limits", "grow"}
NODES_MAX = 6


@pytest.mark.parametrize("name", [*MAIN, *(pytest.param(name, marks=pytest.mark.full) for name in FULL)])
def test_script(script, name):
    script(f"{name}.py", *(["--port", str(free_base_port(NODES_MAX))] if name in WITH_PORT else []))
