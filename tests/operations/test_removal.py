"""The removal of a member must leave a majority."""

import json

import pytest
from clusters import NO_ELECTIONS, http
from restoring import at, run


@pytest.mark.parametrize("end", ["kill", "pause"])
def test_a_running_member_is_not_removed_just_after_another_has_died(cluster, end):
    """A paused process is silent, as a host without power is."""
    nodes = cluster.start(3, NO_ELECTIONS)
    cluster.await_level()
    cluster.await_introductions()
    leader_id = int(json.loads(http(nodes[0], "/v3/maintenance/status", b"{}")[1])["leader"])
    leader, running, dead = sorted(nodes, key=lambda it: it.member_id() != leader_id)
    removal = json.dumps({"ID": running.member_id()}).encode()
    getattr(dead, end)()
    assert "not enough started members" in http(leader, "/v3/cluster/member/remove", removal)[1]
    run(cluster, "put", "key", "value", *at(leader))
    cluster.until("the dead member is removed", lambda: leader.command("member", "remove", dead.name) is not None)
