"""More keys expire at one moment than a shard removes in one step."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from clusters import FOUR_SHARDS
from test_kept_subscribers import OK, payloads, subscriber_at


@pytest.mark.full
def test_a_listener_gets_each_key_of_a_mass_expiry_once(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    client, keys, waits = cluster.connect(), [b"session:%d" % number for number in range(60_000)], []
    for at in range(0, len(keys), 1000):
        assert client.ask("MSET", *(word for key in keys[at : at + 1000] for word in (key, 1))) == OK
    assert client.ask("CONFIG", "SET", "notify-keyspace-events", "Ex", "lua-time-limit", 600_000) == OK
    listener = subscriber_at(cluster, node, ("SUBSCRIBE", "__keyevent@0__:expired"))
    # Time stands still in a script, so all keys get one deadline.
    assert client.ask("EVAL", f"for i = 0, {len(keys) - 1} do redis.call('pexpire', 'session:' .. i, 1) end", 0) is None
    with ThreadPoolExecutor() as pool:
        expired = pool.submit(payloads, listener, len(keys))
        while not expired.done():
            began = time.monotonic()
            assert client.ask("INCR", "served") == len(waits) + 1
            waits.append(time.monotonic() - began)
    assert sorted(expired.result()) == sorted(keys)
    print(f"{len(waits)} writes were served in {sum(waits):.1f} s, and the slowest took {max(waits, default=0):.1f} s")
