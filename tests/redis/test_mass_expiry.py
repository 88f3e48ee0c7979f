"""More keys expire at one moment than a shard removes in one step."""

import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest
from test_kept_subscribers import OK, payloads, subscriber_at

SHARDS = 8
# What one entry removes at most.
STEP_KEYS = 4096
# Each tag is in another shard.
TAGS = [b"{%c}" % letter for letter in b"abcd0123"]
KEYS = [b"%s%d" % (tag, number) for tag in TAGS for number in range(4500)]


def start(cluster, is_heard):
    """Returns a client, and a subscriber of expiries if there is one."""
    (node,) = cluster.start(1, ("--redis", "--redis-shards", str(SHARDS)))
    client = cluster.connect()
    assert client.ask("CONFIG", "SET", "notify-keyspace-events", "Ex") == OK
    return client, subscriber_at(cluster, node, ("SUBSCRIBE", "__keyevent@0__:expired")) if is_heard else None


def set_all(client, *expiry):
    """The keys of a command share a shard and a deadline."""
    for tag in TAGS:
        pairs = [word for key in KEYS if key.startswith(tag) for word in (key, 1)]
        assert client.ask("MSETEX", len(pairs) // 2, *pairs, *expiry) == 1


def expire_together(client):
    """Returns shortly before the deadline. A first pass shows how long this host takes to set it."""
    began = time.time()
    set_all(client, "EX", 3600)
    deadline_s = time.time() + 2 * (time.time() - began) + 1
    set_all(client, "PXAT", int(deadline_s * 1000))
    time.sleep(max(0, deadline_s - time.time() - 0.5))


def test_each_key_has_one_event(cluster):
    client, listener = start(cluster, is_heard=True)
    set_all(client, "PX", 500)
    assert sorted(payloads(listener, len(KEYS))) == sorted(KEYS)
    assert client.ask("DBSIZE") == 0


@pytest.mark.full
@pytest.mark.parametrize("is_heard", [True, False])
def test_few_removals_are_in_front_of_a_command_and_each_key_has_one_event(cluster, is_heard):
    """This needs a steady host: all keys must have their deadline before it passes."""
    (client, listener), removed = start(cluster, is_heard), []
    expire_together(client)
    with ThreadPoolExecutor() as pool:
        events = pool.submit(payloads, listener, len(KEYS)) if is_heard else None
        counts = [len(KEYS)]
        while counts[-1] > 1:
            # The node has the whole pipeline, so no delay of this client falls between two counts.
            counts = client.pipeline([("INCR", "served"), ("DBSIZE",)] * 50)[1::2]
            removed += [before - after for before, after in pairwise(counts)]
        assert events is None or sorted(events.result()) == sorted(KEYS)
    print(f"{len(removed)} writes were served, behind at most {max(removed)} removals")
    # Without pacing, each shard takes a step at one tick. The margin is for a count that spans a rest.
    assert max(removed) <= 3 * STEP_KEYS


@pytest.mark.full
def test_a_shard_without_clients_takes_several_steps_a_second(cluster):
    """This needs a steady host: it demands a speed."""
    cluster.start(1, ("--redis",))
    client, steps = cluster.connect(), 12
    pairs = [word for number in range(steps * STEP_KEYS) for word in (f"{{a}}{number}", 1)]
    assert client.ask("MSETEX", len(pairs) // 2, *pairs, "PX", 100) == 1
    time.sleep(steps / 2)
    assert client.ask("DBSIZE") == 0
