"""A split of `partitions.Network` holds back only the traffic between its sides."""

import pytest
from partitions import Network


@pytest.mark.full
def test_only_the_majority_writes_in_a_split_after_a_rolling_restart(cluster):
    network = Network(cluster, 3, [])
    for node in cluster.nodes:
        node.stop()
        node.start()
        cluster.await_ready(node)
    alone, other, _ = cluster.nodes
    network.split([alone])
    cluster.until("the majority writes", lambda: other.command("put", "key", "majority"))
    assert alone.command("put", "key", "minority") is None
    network.heal()
    cluster.until("the healed node writes", lambda: alone.command("put", "key", "all"))
