"""With `--lease-reads`, a leader answers without its followers, but only while their promises last."""

import signal

import pytest
from nodes import leader_of


@pytest.mark.full
def test_reads_need_no_messages_and_a_paused_leader_gives_no_stale_answer(cluster):
    nodes = cluster.start(3, ("--redis", "--lease-reads"))
    cluster.settle_leaders()
    leader = leader_of(nodes)
    client = cluster.connect(leader)
    client.ask("SET", "key", "old")

    def reads_by_lease():
        before = leader.metric("quorate_peer_messages_sent")
        assert all(client.ask("GET", "key") == b"old" for _ in range(200))
        return leader.metric("quorate_peer_messages_sent") - before < 200

    cluster.until("reads take less than one message each", reads_by_lease)
    other = cluster.connect(next(it for it in nodes if it is not leader))

    def is_written():
        other.ask("SET", "key", "new")
        return other.ask("GET", "key") == b"new"

    leader.pause()
    try:
        cluster.until("another node leads", is_written)
    finally:
        leader.process.send_signal(signal.SIGCONT)
    assert client.ask("GET", "key") != b"old"
