"""Changes of a running member's peer URL."""

import pytest
from clusters import NO_ELECTIONS


@pytest.mark.full
def test_a_follower_confirms_a_new_url_of_the_leader(cluster):
    """The change ends the follower's connection to the leader, usually before the answer has come."""
    nodes = cluster.start(3, NO_ELECTIONS)
    cluster.await_level()
    follower, _, leader = sorted(nodes, key=lambda it: it.metric("etcd_server_is_leader"))
    for host in ("localhost", "127.0.0.1") * 3:
        url = f"http://{host}:{leader.port + 1}"
        assert follower.command("member", "update", leader.name, "--peer-urls", url) is not None
