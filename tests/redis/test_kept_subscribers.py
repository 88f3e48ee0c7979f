"""Subscribers stay connected through splits, leader transfers and failovers. Only one that has missed a message is closed."""

import signal

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from nodes import await_leaders
from steady_load import TAGS, load
from wire import Push, Status

OK = Status("OK")


def subscriber_at(cluster, node, *commands):
    connection = cluster.connect(node)
    connection.ask("HELLO", 3)
    for words in commands:
        assert isinstance(connection.ask(*words), Push)
    return connection


def payloads(subscriber, count):
    """The next messages. The subscriber must be connected after them, and have no others."""
    found = [subscriber.read().words[-1] for _ in range(count)]
    assert subscriber.ask("PING") == Status("PONG")
    return found


def first_leader(cluster):
    """The leader of the shard of plain messages, and the other nodes."""
    cluster.settle_leaders()
    leader = cluster.nodes[0].shards()[0]["leader"]
    return sorted(cluster.nodes, key=lambda node: node.member_id() != leader)


def split_all(cluster, node):
    shards = node.shards()
    for shard in shards:
        assert node.command("shards", "split", str(shard["id"])) is not None
    await_leaders(cluster.nodes, 2 * len(shards))


@pytest.mark.parametrize("event", ["split", "transfer", "kill"])
@pytest.mark.parametrize("crosses_shards", [False, pytest.param(True, marks=pytest.mark.full)])
def test_subscribers_get_each_message_once_and_in_order(cluster, event, crosses_shards):
    """A publisher that crosses shards needs a fast host: if a node is 1.5 s late, its messages overtake each other there."""
    cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS])
    victim, one, other = first_leader(cluster)
    writer, publishers = cluster.connect(other), {channel: cluster.connect(other) for channel in ("news", *TAGS)}
    assert writer.ask("CONFIG", "SET", "notify-keyspace-events", "Ex") == OK
    sharded = [("SSUBSCRIBE", tag) for tag in TAGS]
    subscribers = [subscriber_at(cluster, one, (words, "news"), *sharded) for words in ("SUBSCRIBE", "PSUBSCRIBE")]
    notified = subscriber_at(cluster, one, ("SUBSCRIBE", "__keyevent@0__:expired"))
    # Publishers go on without this one.
    subscriber_at(cluster, victim, ("SUBSCRIBE", "news"))
    published, expiring = [], []

    def route(number):
        # Each message goes through another shard than the one before it.
        return ("PUBLISH", "news") if number % 2 else ("SPUBLISH", TAGS[number // 2 % len(TAGS)])

    def publisher_of(message):
        return "news" if crosses_shards else route(int(message))[1]

    def publish(number):
        assert isinstance(publishers[publisher_of(number)].ask(*route(number), number), int)
        published.append(b"%d" % number)

    def expire(number):
        assert writer.ask("SET", number, "session", "PX", 50) == OK
        expiring.append(b"%d" % number)

    with load(cluster, [publish, expire]) as await_progress:
        await_progress()
        if event == "split":
            split_all(cluster, one)
        elif event == "transfer":
            assert victim.stop() == 0
        else:
            victim.kill()
        await_progress()
    for subscriber in subscribers:
        assert sorted(payloads(subscriber, len(published)), key=publisher_of) == sorted(published, key=publisher_of)
    assert sorted(payloads(notified, len(expiring))) == sorted(expiring)


def test_only_the_subscribers_of_a_missed_message_are_closed(cluster):
    # Each shard keeps 2 MiB of events.
    cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS, "--memory", "256MiB"])
    leader, paused, _ = first_leader(cluster)
    publisher = cluster.connect(leader)
    small, large = (subscriber_at(cluster, paused, ("SUBSCRIBE", channel)) for channel in ("small", "large"))
    paused.pause()
    # The answer comes when the leader has given up on the node, which it may have done already.
    assert publisher.ask("PUBLISH", "small", "before") in (0, 1)
    assert publisher.pipeline([("PUBLISH", "large", "x" * 3_000_000), ("PUBLISH", "small", "after")]) == [0, 0]
    paused.process.send_signal(signal.SIGCONT)
    assert payloads(small, 2) == [b"before", b"after"]
    with pytest.raises(ConnectionError):
        large.read()


def test_a_replay_gives_a_new_subscriber_no_earlier_message(cluster):
    cluster.start(3, [*FOUR_SHARDS, *NO_ELECTIONS])
    leader, paused, _ = first_leader(cluster)
    publisher, old = cluster.connect(leader), subscriber_at(cluster, paused, ("SUBSCRIBE", "news"))
    new = {channel: subscriber_at(cluster, paused) for channel in ("news", "other")}
    paused.pause()
    assert publisher.ask("PUBLISH", "news", "first") in (0, 1)
    # The replay needs two deliveries.
    earlier = [("news", "x" * 4_500_000), ("news", "earlier"), ("other", "earlier")]
    assert publisher.pipeline([("PUBLISH", *words) for words in earlier]) == [0, 0, 0]
    for channel, subscriber in new.items():
        subscriber.send("SUBSCRIBE", channel)
    paused.process.send_signal(signal.SIGCONT)
    for channel, subscriber in new.items():
        assert subscriber.read().words[0] == b"subscribe"
        assert publisher.ask("PUBLISH", channel, "later") > 0
        assert subscriber.read().words[-1][:9] == b"later"
    assert [it[:9] for it in payloads(old, 4)] == [b"first", b"x" * 9, b"earlier", b"later"]
