"""The number of shards that `quorate serve` begins a keyspace with."""

import pytest


@pytest.mark.parametrize(("flags", "shards"), [([], 1), (["--event-loops", "3"], 3), (["--redis-shards", "2"], 2)])
def test_a_keyspace_begins_with_one_shard_for_each_event_loop_by_default(cluster, flags, shards):
    (node,) = cluster.start(1, ["--redis", *flags])
    assert len(node.shards()) == shards
