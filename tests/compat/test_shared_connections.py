"""From feature level 21 on, the calls between members use the connections that exist."""

import time
from pathlib import Path

import pytest
from nodes import ask
from restoring import at, restore, run
from wire import Status

# Each member takes part in several surveys in this time.
QUIET_S = 3
FLAGS = ["--redis", "--redis-shards", "3"]


def connections(nodes):
    """The callers' ports of the connections to the peer ports. The system lists a closed connection for another minute."""
    peer_ports, found = {node.port + 1 for node in nodes}, set()
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        ends = {int(end.split(":")[1], 16) for end in line.split()[1:3]}
        if ends & peer_ports:
            found.add(frozenset(ends))
    return found


def await_quiet(cluster, nodes):
    """Waits until no connection is opened for a while, and the members still know the state of all shards."""

    def is_quiet():
        before = connections(nodes)
        time.sleep(QUIET_S)
        cluster.status()
        return connections(nodes) <= before

    cluster.until("no connection is opened", is_quiet)


def test_an_idle_cluster_opens_no_connections_and_backs_up_shards_of_other_members(cluster):
    nodes = cluster.start(3, FLAGS)
    cluster.await_level()
    cluster.until("the replicas are set", lambda: nodes[0].command("shards", "placement", "--replicas", "1") is not None)
    cluster.until("each shard has one replica", lambda: {len(it["members"]) for it in nodes[0].shards()} == {1})
    assert len({it["members"][0] for it in nodes[0].shards()}) > 1
    values = {f"key:{number}": bytes([number]) * (300 << 10) for number in range(12)}
    for key, value in values.items():
        assert ask(nodes[0], "SET", key, value) == Status("OK")
    await_quiet(cluster, nodes)
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(nodes[0]))
    [restored] = restore(cluster, backup, 1, ("--redis",))
    assert all(ask(restored, "GET", key) == value for key, value in values.items())


@pytest.mark.full
def test_a_cluster_with_the_last_release_opens_a_connection_for_each_call_until_its_level_rises(cluster, last_release):
    newer, cluster.binary = cluster.binary, last_release
    nodes = cluster.start(3, FLAGS)
    cluster.binary = newer
    for node in nodes:
        if node is nodes[-1]:
            assert nodes[0].metric("quorate_feature_level ") < 21
            before = connections(nodes[:2])
            cluster.until("the upgraded members are called", lambda before=before: len(connections(nodes[:2]) - before) > 10)
            run(cluster, "snapshot", "save", cluster.directory / "backup", *at(nodes[0]))
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.await_ready(node)
    cluster.await_level()
    await_quiet(cluster, nodes)
    for node in nodes:
        assert not any(it in node.log.read_text() for it in ("unknown kind", "the reply is invalid"))
