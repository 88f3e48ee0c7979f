"""A follower catches up with one snapshot while writes go on."""

import itertools
import random
import signal

import pytest
from disks import in_loops
from nodes import PatientConnection, leader_of
from wire import Error

MIB = 1 << 20
STREAM_MIB = 1280
VALUE = random.Random(0).randbytes(MIB // 16)
# An election would start another snapshot, so a stall of the host must not cause one.
ARGUMENTS = ["--redis", "--redis-shards", "1", "--election-timeout", "10000"]


class Writer:
    """Appends to one stream. Each MiB also adds a key, so a replica's key count shows how far it has applied the log."""

    def __init__(self, connection):
        self.connection, self.mib = connection, 0

    def write_up_to(self, mib):
        while self.mib < mib:
            appends = itertools.repeat(("XADD", "stream", "*", "field", VALUE), MIB // len(VALUE))
            replies = self.connection.ask_all([*appends, ("SET", self.mib, "")])
            assert not [reply for reply in replies if isinstance(reply, Error)]
            self.mib += 1


def newest_tree(node, shard):
    """An engine numbers its directories, and creates one for each snapshot that begins to arrive."""
    (engine,) = in_loops(node.flags["--data-dir"], f"engine/{shard['id']}")
    return max(int(path.name) for path in engine.iterdir() if path.name.isdigit())


@pytest.mark.full
def test_one_snapshot_is_enough_with_writes_at_a_third_of_the_transfer_rate(cluster):
    nodes = cluster.start(3, ARGUMENTS)
    placement = ("shards", "placement", "--split-mib", "0", "--balancer", "off")
    cluster.until("the shard stays as it is", lambda: nodes[0].command(*placement) is not None)
    leader = leader_of(nodes)
    (shard,) = leader.shards()
    follower = next(node for node in nodes if node is not leader)
    sent_bytes = f'etcd_network_peer_sent_bytes_total{{To="{follower.member_id():x}"}}'
    cluster.until("the follower has a replica", lambda: follower.metric("quorate_shards_here") == 1)
    follower.stop()
    writer = Writer(PatientConnection(leader.redis_port))
    cluster.cleanup.callback(writer.connection.close)
    writer.write_up_to(STREAM_MIB)
    first_tree, sent_before = newest_tree(follower, shard), leader.metric(sent_bytes)
    follower.start()

    def due_mib():
        return STREAM_MIB + int(leader.metric(sent_bytes) - sent_before) // (3 * MIB)

    def has_caught_up():
        return [it["keys"] for it in follower.shards()] == [writer.mib + 1]

    # The writes are paced by bytes, and the follower waits for them. So the ratio is the same on any host.
    while True:
        cluster.until("the follower makes progress", lambda: due_mib() > writer.mib or has_caught_up())
        snapshots = newest_tree(follower, shard) - first_tree
        assert snapshots <= 1, f"another snapshot began after {writer.mib - STREAM_MIB} MiB of writes"
        if due_mib() == writer.mib:
            break
        follower.pause()
        writer.write_up_to(due_mib())
        follower.process.send_signal(signal.SIGCONT)
    assert snapshots == 1
    assert writer.mib - STREAM_MIB >= STREAM_MIB // 3
