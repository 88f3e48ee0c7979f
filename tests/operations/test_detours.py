"""Detours around a cut link. `tests/guarantees` runs all keyspaces over one without TLS."""

import time

from clusters import NO_ELECTIONS
from partitions import Network, peer_certificates

WARNS_AGAIN_AFTER_S = 60


def test_a_flapping_link_with_tls_is_bypassed_and_logged_once_a_minute(cluster):
    began = time.monotonic()
    network = Network(cluster, 3, [*peer_certificates(cluster.directory), *NO_ELECTIONS])
    leader, member = ends = cluster.nodes[:2]
    cluster.until("the first node leads", lambda: any(it.command("move-leader", leader.name) for it in cluster.nodes))
    for value in ("a" * 100_000, "b"):
        network.cut(leader, member)
        network.cut(member, leader)
        cluster.until("both take a detour", lambda: all(it.metric("quorate_peer_detours") == 1 for it in ends))
        cluster.until("the member writes", lambda it=value: member.command("put", "key", it))
        cluster.until("the member reads", lambda it=value: member.command("get", "key") == f"key\n{it}\n")
        network.heal()
        cluster.until("the detours end", lambda: not any(it.metric("quorate_peer_detours") for it in ends))
    address = leader.flags["--initial-advertise-peer-urls"]
    warnings = [it for it in member.log.read_text().splitlines() if "the link to a peer is down" in it and address in it]
    assert 1 <= len(warnings) <= 1 + (time.monotonic() - began) // WARNS_AGAIN_AFTER_S
