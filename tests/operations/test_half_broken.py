"""A member that works much worse than its peers leaves leadership to them. Trouble that all members share blames none."""

import os
import subprocess
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS, http
from doctor_findings import await_findings
from half_broken import HANGS, SlowDisks, impaired, leaders
from nodes import WITHIN_S, ask, wait_until
from partitions import Network, peer_certificates
from restoring import b64
from steady_load import TAGS, load

TWO_LOOPS = (*FOUR_SHARDS, "--event-loops", "2")
SLOW_S = 0.6
# A sync of `SLOW_S` causes no election with this timeout, and still counts as slow.
PATIENT = ("--election-timeout", "2000")
# A node would have ended well before its loop has hung for so long.
HUNG_FOR_LONG_S = 30


@pytest.fixture
def disks(tmp_path):
    return SlowDisks(tmp_path)


@contextmanager
def writes(cluster, node):
    """Keeps all event loops syncing. The writes may fail."""

    def write(_):
        put(node, "v")
        for tag in TAGS:
            ask(node, "SET", tag, "v")
        time.sleep(0.2)

    with load(cluster, [write]):
        yield


def put(node, value):
    return http(node, "/v3/kv/put", f'{{"key": "a2V5", "value": "{b64(value)}"}}'.encode())[0] == 200


def lead_root(cluster, node):
    cluster.until(f"{node.name} leads root", lambda: any(it.command("move-leader", node.name) for it in cluster.nodes))


def await_takeover(victim_id, sound, cause):
    wait_until(sound, f"the metrics say {cause}", lambda: all(impaired(it) == {victim_id: cause} for it in sound))
    wait_until(sound, "the others lead", lambda: not leaders(sound[0]) & {victim_id, 0})


def blocked_s(node, member):
    return node.metric(f'quorate_member_blocked_seconds{{member="{member:x}"}}')


def was_blamed(node):
    return "this member is impaired" in node.log.read_text()


def test_a_member_whose_disk_becomes_slow_stops_leading_and_stays_ready(cluster, disks):
    victim, *sound = cluster.start(3, (*FOUR_SHARDS, *PATIENT), disks.environment)
    member = victim.member_id()
    lead_root(cluster, victim)
    with disks.slow(victim, 2 * SLOW_S), writes(cluster, sound[0]):
        await_takeover(member, sound, "disk-slow")
        await_findings(cluster.binary, sound[0], {"disk-slow": [victim]})
        # A stall of the host's disk can make one slow sync a hang.
        cluster.until("it is ready while it is slow", lambda: http(victim, "/readyz/progress")[0] == 200 and member in impaired(sound[0]))


def test_a_node_whose_data_loop_hangs_fails_its_probes_and_ends(cluster, disks):
    victim, *sound = cluster.start(3, TWO_LOOPS, disks.environment)
    member = victim.member_id()
    lead_root(cluster, victim)
    with disks.slow(victim, HANGS, "/loop-1/"), writes(cluster, sound[0]):
        cluster.until("it is not ready", lambda: "[-]progress failed" in http(victim, "/readyz")[1])
        assert http(victim, "/health")[0] != 200
        assert http(victim, "/health?serializable=true")[0] == 200
        await_takeover(member, sound, "disk-hung")
        assert victim.process.wait(WITHIN_S) == 1
    assert "an event loop hangs in its disk, and the other members can do without this one" in victim.log.read_text()
    await_findings(cluster.binary, sound[0], {"disk-hung": [victim]})


@pytest.mark.full
def test_a_hung_node_stays_while_a_shard_needs_its_vote(cluster, disks):
    victim, *sound = cluster.start(3, TWO_LOOPS, disks.environment)
    member = victim.member_id()
    cluster.until("two replicas are asked for", lambda: victim.command("shards", "placement", "--replicas", "2") is not None)
    cluster.until("each shard has two", lambda: {(len(it["members"]), it["is_moving"]) for it in victim.shards()} == {(2, False)})
    with writes(cluster, sound[0]), disks.slow(victim, HANGS, "/loop-1/"):
        cluster.until("it has hung for long", lambda: blocked_s(victim, member) > HUNG_FOR_LONG_S)
        assert [http(victim, it)[0] for it in ("/livez", "/readyz")] == [200, 503]
        await_findings(cluster.binary, sound[0], {"disk-hung": [victim]})
    cluster.await_ready(victim)


@pytest.mark.full
def test_no_node_ends_while_all_disks_hang(cluster, disks):
    nodes = cluster.start(3, TWO_LOOPS, disks.environment)
    members = [it.member_id() for it in nodes]
    with writes(cluster, nodes[0]), ExitStack() as faults:
        for node in nodes:
            faults.enter_context(disks.slow(node, HANGS, "/loop-1/"))
        cluster.until("all have hung for long", lambda: all(blocked_s(nodes[0], it) > HUNG_FOR_LONG_S for it in members))
    for node in nodes:
        cluster.await_ready(node)
    assert not any(map(was_blamed, nodes))


@pytest.mark.full
def test_leadership_stays_while_all_disks_are_slow(cluster, disks):
    nodes = cluster.start(3, (*FOUR_SHARDS, *PATIENT), disks.environment)
    cluster.await_balance()
    cluster.settle_leaders()
    terms = [it.metric("quorate_raft_term") for it in nodes]
    with writes(cluster, nodes[0]), ExitStack() as faults:
        for node in nodes:
            faults.enter_context(disks.slow(node, SLOW_S))
        await_findings(cluster.binary, nodes[0], {"disk-slow": nodes})
        syncs = nodes[0].metric("etcd_disk_wal_fsync_duration_seconds_count")
        cluster.until("more syncs are slow", lambda: nodes[0].metric("etcd_disk_wal_fsync_duration_seconds_count") > syncs + 20)
    assert not any(map(was_blamed, nodes))
    assert [it.metric("quorate_raft_term") for it in nodes] == terms


@pytest.mark.full
def test_a_leader_is_elected_while_all_syncs_outlast_the_election_timeout(cluster, disks):
    victim, *others = cluster.start(3, (), disks.environment)
    lead_root(cluster, victim)
    with disks.slow(others[0], 2 * SLOW_S), disks.slow(others[1], 2 * SLOW_S):
        victim.kill()
        wait_until(others, "a write is acknowledged", lambda: put(others[0], "v"))


@pytest.mark.full
def test_a_wrong_mtu_is_found_although_it_stops_all_handshakes_of_tls(cluster):
    network = Network(cluster, 3, peer_certificates(cluster.directory))
    victim, *sound = nodes = cluster.nodes
    member = victim.member_id()
    lead_root(cluster, victim)
    cluster.until("all probe each other", lambda: all(http(it, "/metrics")[1].count("quorate_member_blocked_seconds{") == 3 for it in nodes))
    with network.wrong_mtu(victim):
        await_takeover(member, sound, "large-packets-lost")
        cluster.until("a large put works", lambda: put(sound[0], "v" * 4000))


@pytest.mark.full
def test_one_link_that_loses_large_packets_gets_a_detour(cluster):
    network = Network(cluster, 3, ())
    leader, member, _ = nodes = cluster.nodes
    lead_root(cluster, leader)
    with network.wrong_mtu(leader, member):
        cluster.until("both ends take a detour", lambda: all(it.metric("quorate_peer_detours") == 1 for it in (leader, member)))
        cluster.until("a large put works", lambda: put(member, "v" * 4000))
        await_findings(cluster.binary, member, {"link-down": [leader, member]})
    cluster.until("the detours end", lambda: not any(it.metric("quorate_peer_detours") for it in nodes))
    assert not any(map(was_blamed, nodes))


@pytest.mark.full
@pytest.mark.parametrize("cause", ["log-disk-full", "inodes-full"])
def test_a_member_whose_log_disk_is_used_up_stops_leading(cluster, cause):
    if subprocess.run(["unshare", "-rm", "true"], check=False).returncode != 0:
        pytest.skip("this user may not mount a small disk")
    logs, program, binary = cluster.directory / "logs", cluster.directory / "with-a-log-disk", cluster.binary
    logs.mkdir()
    program.write_text(f"""#!/bin/sh
[ "$1" = serve ] || exec '{binary}' "$@"
exec unshare -rm sh -c 'mount -t tmpfs -o size=256m,nr_inodes=1000 logs "$0" && exec "$@"' '{logs}' '{binary}' "$@"
""")
    program.chmod(0o755)
    cluster.binary = str(program)
    victim, *sound = cluster.start(3, (*FOUR_SHARDS, "--wal-dir", str(logs)))
    lead_root(cluster, victim)
    disk = Path(f"/proc/{victim.process.pid}/root{logs}")
    with suppress(OSError):
        for number in range(1000):
            (disk / f"other{number}").write_bytes(bytes(1 << 20 if cause == "log-disk-full" else 0))
    await_takeover(victim.member_id(), sound, cause)
    await_findings(binary, sound[0], {cause: [victim]})
    for file in disk.glob("other*"):
        os.remove(file)
    await_findings(binary, sound[0], {})
