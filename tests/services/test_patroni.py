"""Patroni runs a real PostgreSQL, with the registry as its Consul."""

import shutil
import tempfile
from pathlib import Path

import pytest
from clusters import node_ports
from host_agents import HostAgent
from patroni_members import NO_POSTGRES, Host, Member, find_postgres
from proxies import Proxy
from registries import start_quorate


@pytest.fixture
def host(cluster):
    if not find_postgres():
        pytest.skip(NO_POSTGRES)
    # The user `postgres` cannot enter pytest's directories.
    return Host(Path(cluster.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-patroni-"))))


def start_member(cluster, member, role):
    member.start()
    cluster.cleanup.callback(shutil.copy, member.log, cluster.directory)
    cluster.cleanup.callback(member.stop)
    cluster.until(f"{member.name} is a {role}", lambda: member.role() == role)


@pytest.mark.full
@pytest.mark.parametrize("has_agents", [False, True], ids=["straight", "through-agents"])
def test_a_primary_that_is_cut_off_stops_before_the_new_one_begins(cluster, start_registry, host, has_agents):
    """By default, a primary stops about 20 s after its last renewal. It asks for a TTL of 15 s, and counts on 30 s."""
    agent, (old_port, new_port) = (start_quorate if has_agents else start_registry)(cluster)[0], node_ports(2)
    # A replica is not promoted while the primary's REST API answers, so that API is cut off too.
    to_registry, to_api = Proxy(cluster, agent.port), Proxy(cluster, old_port + 1)
    stores = [{"host": to_registry.address}, {"host": agent.address}]
    if has_agents:
        # The old primary still reaches its own agent, and has its service's TTL renewed there.
        for name, store in zip("ab", stores):
            own = HostAgent(cluster, name, "--ttl=15s", "--only-endpoints")
            own.endpoints = [store["host"]]
            store |= {"host": own.start().api.address, "register_service": True}
    old = Member(host, "old", old_port, {"consul": stores[0]}, {}, to_api.address)
    new = Member(host, "new", new_port, {"consul": stores[1]}, {})
    start_member(cluster, old, "primary")
    host.psql("CREATE TABLE written (member text)", [old]).check_returncode()
    start_member(cluster, new, "replica")

    # One client writes to both members in turn, so this list has the order of the commits.
    commits = []

    def only_the_new_one_commits():
        writable = [it.name for it in (old, new) if host.psql(f"INSERT INTO written VALUES ('{it.name}')", [it]).returncode == 0]
        commits.extend(writable)
        return writable == ["new"]

    to_registry.is_cut = to_api.is_cut = True
    cluster.until("the new primary commits, and the old one does not", only_the_new_one_commits)

    first_at_new = commits.index("new")
    assert first_at_new > 0, "the old primary committed nothing after the cut"
    late_commits = commits[first_at_new:].count("old")
    assert late_commits == 0, "the old primary committed after the new one had begun"
