"""A message follows the subscriptions that have reached its node before it, as Celery expects."""

import signal
import time

from clusters import FOUR_SHARDS
from nodes import ask
from scripts import has_reply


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
    victim.process.send_signal(signal.SIGSTOP)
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
