"""A node does not serve on without one of its background tasks."""

import pytest
from clusters import node_ports
from nodes import WITHIN_S


def test_a_panic_in_a_task_ends_the_process(cluster):
    (node,) = cluster.launch(node_ports(1), ["--mutant", "clock_panics"])
    code, log = node.process.wait(WITHIN_S), node.log.read_text()
    if "this binary has no mutants" in log:
        pytest.skip("this binary has no mutants")
    assert code == 101
    assert any("a background task has panicked" in line and "clock" in line for line in log.splitlines())
