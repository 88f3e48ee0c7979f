"""The standalone scripts of the Redis API. The docstring of each says what it checks."""

import pytest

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


@pytest.mark.parametrize("name", [*MAIN, *(pytest.param(name, marks=pytest.mark.full) for name in FULL)])
def test_script(script, name):
    script(f"{name}.py")
