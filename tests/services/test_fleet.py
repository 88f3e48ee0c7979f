"""Several hosts, each with its agent: the cases of users, Nomad, and a thousand simulated agents."""

import os
import subprocess
import sys
import time

import pytest
from consul_programs import case_clients, nomad_program
from local_cluster import ROOT
from registries import patiently, start_quorate
from simulated_fleet import fleet

pytestmark = pytest.mark.full
CASES = sorted((ROOT / "tests" / "service-users").glob("*-*"))
NAMESPACES = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc")


@pytest.mark.parametrize("case", CASES, ids=lambda it: it.name)
def test_a_case_of_users(binary, case):
    done = subprocess.run([case_clients(), "-B", case, binary], capture_output=True, text=True, check=False)
    if done.returncode == 77:
        pytest.skip(done.stdout)
    assert done.returncode == 0, done


def test_nomad_loses_only_the_services_and_locks_of_a_dead_host(binary):
    if subprocess.run([*NAMESPACES, "ip", "link", "add", "type", "veth"], check=False).returncode:
        pytest.skip("it needs namespaces, and the program ip")
    command = [*NAMESPACES, sys.executable, "-B", ROOT / "tests/services/nomad_hosts.py", os.path.abspath(binary), nomad_program()]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}, check=True)


def test_a_thousand_idle_agents_write_nothing_and_a_dead_one_is_seen(cluster):
    members = start_quorate(cluster, 3)

    def counts(agents):
        sent = sum(node.metric("quorate_peer_messages_sent_total") for node in cluster.nodes)
        entries = max(node.metric("etcd_server_proposals_committed_total") for node in cluster.nodes)
        return time.monotonic(), sum(it.beats for it in agents), sent, entries

    def dead():
        return [it["Node"] for it in patiently(cluster, members[0], "GET", "health/state/critical").json()]

    with fleet(1000, [it.port for it in members]) as agents:
        cluster.until("all have joined", lambda: all(it.has_lock and it.beats > 1 for it in agents) and not dead())
        before = counts(agents)
        cluster.until("each has sent three more heartbeats", lambda: sum(it.beats for it in agents) >= before[1] + 3000)
        seconds, beats, sent, entries = (new - old for new, old in zip(counts(agents), before))
        agents[0].is_killed = True
        cluster.until("the dead host is seen", lambda: agents[0].name in dead())
        print(f"\na second: {beats / seconds:.0f} heartbeats, {sent / seconds:.0f} peer messages, {entries / seconds:.2f} log entries")
        print(f"a dead host is seen {time.monotonic() - agents[0].last_beat_at:.1f} s after its last heartbeat")
        # The members write a few entries of their own, as after an election.
        assert dead() == [agents[0].name] and entries < beats / 20
