"""A message follows the subscriptions that have reached its node before it, as Celery expects.

A subscription waits only for the shards that it needs.
"""

import signal
import time

import pytest
from clusters import FOUR_SHARDS
from nodes import ask
from scripts import has_reply
from wire import Status


def test_a_message_waits_for_a_subscription_behind_one_that_a_shard_delays(cluster):
    nodes = cluster.start(3, FOUR_SHARDS)

    def leaders():
        return [shard["leader"] for shard in nodes[0].shards()]

    cluster.until("the leaders are spread", lambda: len(set(leaders()) - {None, 0}) == 3)
    # Plain messages go through the first shard.
    first = leaders()[0]
    gateway = next((node for node in nodes if node.member_id() == first), nodes[0])
    victim = next(node for node in nodes if node is not gateway)
    subscriber, publisher = cluster.connect(gateway), cluster.connect(gateway)
    victim.pause()
    subscriber.send("SUBSCRIBE", "first")
    # The node has read that by the time it answers another client.
    assert ask(gateway, "PING")
    subscriber.send("SUBSCRIBE", "second")
    began = time.monotonic()
    publisher.send("PUBLISH", "second", "result")
    has_reply(publisher, 0.2)
    victim.process.send_signal(signal.SIGCONT)
    receivers = publisher.read()
    # A message waits for two seconds at most.
    assert receivers == 1 or time.monotonic() - began > 1.5


@pytest.mark.full
def test_a_dead_shard_does_not_hold_up_the_channels_of_another(cluster):
    gateway, victim, _ = nodes = cluster.start(3, FOUR_SHARDS)
    assert gateway.command("shards", "placement", "--replicas", "1") is not None
    alone = {(node.member_id(),) for node in nodes}
    cluster.until("each node has a shard of its own", lambda: {tuple(it["members"]) for it in gateway.shards()} == alone)
    cluster.set_balancer("off")
    # This client keeps the node asking the dead shard.
    tracker = cluster.connect(gateway)
    assert tracker.ask("CLIENT", "TRACKING", "ON") == Status("OK")
    victim.kill()
    assert cluster.connect(gateway).ask("SUBSCRIBE", "news").text.startswith("CLUSTERDOWN")
    healthy = next(it for it in gateway.shards() if it["members"] == [gateway.member_id()])
    slots = range(healthy["first_slot"], healthy["last_slot"] + 1)
    channel = next(name for name in (b"%d" % number for number in range(100)) if ask(gateway, "CLUSTER", "KEYSLOT", name) in slots)
    cluster.until("the healthy shard confirms", lambda: ask(gateway, "SSUBSCRIBE", channel) == [b"ssubscribe", channel, 1])
