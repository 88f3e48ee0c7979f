"""The commands that Redis 8 has added. The full tier compares them with a real one."""

from __future__ import annotations

import shlex
from contextlib import closing
from random import Random

import pytest
from clusters import FOUR_SHARDS
from migration import value
from nodes import ask
from wire import Connection, Error, Status

OK = Status("OK")
ROUNDS = 150

# Each request with the reply of Redis 8.8, or with None if that is not checked.
EXAMPLES = [
    ("SET k v IFNE a", OK),
    ("SET k w IFNE v GET", b"v"),
    ("SET k w IFDNE 0000000000000000", OK),
    ("DIGEST k", b"aceee8f5de193e29"),
    ("DELEX k IFNE w", 0),
    ("DELEX k IFDEQ ACEEE8F5DE193E29", 1),
    ("MSET a 7 b = c 1", OK),
    *((f"BITOP {operator} {operator} a b c", 1) for operator in ("DIFF", "DIFF1", "ANDOR", "ONE")),
    ("MGET DIFF DIFF1 ANDOR ONE", [b"\x02", b"\x08", b"\x35", b"\x0a"]),
    ("ZADD z 5 x", 1),
    ("ZUNION 2 z z WEIGHTS 1 2 AGGREGATE COUNT WITHSCORES", [b"x", b"3"]),
    *((f"XADD s {number} f v", b"%d-0" % number) for number in range(1, 7)),
    ("XGROUP CREATE s g 0", OK),
    ("XREADGROUP GROUP g c COUNT 5 STREAMS s >", None),
    ("XDELEX s ACKED IDS 3 1 6 0-1", [2, 2, -1]),
    ("XACKDEL s g ACKED IDS 2 2 6", [1, -1]),
    ("XACK s g 3", 1),
    ("XTRIM s MAXLEN 0 ACKED", 1),
    ("XADD s DELREF MAXLEN 3 7 f v", b"7-0"),
    ("XNACK s g FAIL IDS 2 4 5", 1),
    ("XPENDING s g", [1, b"5-0", b"5-0", []]),
    ("XPENDING s g IDLE 9999999999999999 - + 9", [[b"5-0", b"", -1, 1]]),
    ("XGROUP DELCONSUMER s g c", 0),
    ("XGROUP DELCONSUMER s g ''", 0),
    ("XINFO CONSUMERS s g", []),
    ("XAUTOCLAIM s g d 9999999999999999 0 JUSTID", [b"0-0", [b"5-0"], []]),
]

WRONG = """
SET k v IFNE; SET k v IFEQ a IFNE b; SET k v IFXX a; SET k v IFDEQ 00; DELEX k IFDNE 00; DELEX k a; DELEX k IFXX a
SET s v IFNE a; DELEX s IFNE a; DIGEST s; BITOP DIFF a b; BITOP diff1 a b; BITOP ANDOR a b; BITOP ONE a s; XDELEX k IDS 1 1
XDELEX s IDS 0 1; XDELEX s IDS 2 1; XDELEX s IDS 1 1 2; XDELEX s IDS 1 x; XDELEX s ACKED DELREF IDS 1 1; XDELEX s ACKED x y
XACKDEL s g IDS x 1; XTRIM s MAXLEN 1 ACKED DELREF; XTRIM s ACKED ACKED; XNACK s none FAIL IDS 1 1; XNACK none g FAIL IDS 1 1
XNACK s g X IDS 1 1; XNACK s g FAIL IDS 2 1; XNACK s g FAIL IDS 1 1 X; XNACK s g FAIL IDS 1 1 RETRYCOUNT -1
"""


def check_examples(server):
    for request, expected in EXAMPLES:
        reply = server.ask(*shlex.split(request))
        assert not isinstance(reply, Error) and expected in (None, reply), (request, reply)
    assert server.ask("XINFO", "GROUPS", "s")[0][2:4] == [b"consumers", 1]


def test_the_examples_have_the_replies_of_redis_8(cluster):
    cluster.start(1, FOUR_SHARDS)
    check_examples(cluster.connect())


@pytest.mark.full
def test_the_commands_and_the_count_of_expiring_keys_wait_for_the_end_of_an_upgrade(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(level=11)
    first, second, last = cluster.start(3, FOUR_SHARDS)

    def upgrade(node):
        assert node.stop() == 0
        node.program = newer
        node.start()
        cluster.until("the node serves", lambda: ask(node, "SET", "{a}k", "v") == OK)

    keys = [("SET", f"expiring{number}", 1, "EX", 9000) for number in range(300)]
    assert set(cluster.connect(first).pipeline(keys)) == {OK}
    upgrade(first)
    upgrade(second)
    for request in ("SET {a}k w IFNE x", "DELEX {a}k IFNE x", "BITOP ONE {a}k {a}b", "XADD {a}s ACKED MAXLEN 1 1 f v"):
        assert "all members are upgraded" in ask(first, *request.split()).text, request
        for declared in (["{a}k"], ["{a}k", "b", "c", "d"]):
            reply = ask(first, "EVAL", "return redis.call(unpack(ARGV))", len(declared), *declared, *request.split())
            # A leader of the earlier release does not know the words.
            assert any(part in reply.text for part in ("upgraded", "syntax error", "Unknown command", "Invalid stream ID")), reply
    # These keys are in all shards, so an upgraded leader is likely to run one of the scripts.
    for key in "abcd":
        reply = ask(first, "EVAL", "return redis.call('SET', KEYS[1], 1, 'IFNE', 2)", 1, key)
        assert "upgraded" in reply.text or "syntax error" in reply.text, reply
    assert ask(first, "GET", "{a}k") == b"v"
    upgrade(last)
    cluster.until("the level has risen", lambda: ask(first, "SET", "{a}k", "w", "IFNE", "x") == OK)
    cluster.until("the keys are counted", lambda: b"db0:keys=301,expires=300," in ask(first, "INFO", "keyspace"))


def on_strings(random):
    key, text = random.choice("abc"), random.choice(["v", "w"])
    condition = random.choice([f"IFEQ {text}", f"IFNE {text}", "IFDEQ aceee8f5de193e29", "IFDNE aceee8f5de193e29"])
    sources = " ".join(random.choices("abcdef", k=random.randint(2, 4)))
    return [
        f"SET {key} {random.choice('vw')} {condition} {random.choice(['', 'GET', 'KEEPTTL', 'EXAT 4000000000'])}",
        f"DELEX {key} {random.choice([condition, ''])}",
        f"DIGEST {random.choice('abcdef')}",
        f"SETBIT {random.choice('def')} {random.choice([1, 2, 9, 40_000, 40_001, 200_000])} 1",
        f"BITOP {random.choice(['DIFF', 'DIFF1', 'ANDOR', 'ONE'])} {random.choice('def')} {sources}",
    ]


def on_streams(random, last):
    def ids():
        count = random.randint(1, 4)
        return f"IDS {count} " + " ".join(str(last - random.randrange(12)) for _ in range(count))

    group, references = random.choice("gh"), random.choice(["", "KEEPREF", "DELREF", "ACKED", "ACKED"])
    trim = random.choice([f"MAXLEN {random.randrange(12)}", f"MINID {last - random.randrange(12)}"])
    return [
        *[f"XADD s {last} f v"] * 3,
        f"XADD s {references} {trim} {last} f v",
        f"XTRIM s {trim} {references}",
        f"XGROUP CREATE s {group} 0",
        *[f"XREADGROUP GROUP {group} c COUNT {random.randint(1, 3)} STREAMS s >"] * 3,
        f"XACK s {group} {last - random.randrange(12)}",
        f"XDELEX s {references} {ids()}",
        f"XACKDEL s {group} {references} {ids()}",
        f"XNACK s {group} {random.choice(['SILENT', 'FAIL'])} {ids()} {random.choice(['', 'FORCE', 'RETRYCOUNT 7'])}",
    ]


def state(server):
    """The strings, the entries, and the pending entries without their times."""
    strings = [(server.ask("GET", key), server.ask("EXPIRETIME", key)) for key in "abcdef"]
    if not server.ask("EXISTS", "s"):
        return strings
    entries, groups, _ = value(server, b"s")
    return strings, entries, [[(it[0], it[1], it[3]) for it in pending] for _, _, pending in groups]


@pytest.mark.full
def test_random_commands_do_the_same_as_in_redis_8(cluster):
    cluster.start(1, FOUR_SHARDS)
    with closing(Connection(cluster.start_redis_8())) as redis:
        ours, random = cluster.connect(), Random(1)
        check_examples(redis)
        check_examples(ours)
        for request in ["SET k v", *WRONG.strip().replace("\n", ";").split(";")]:
            assert ours.ask(*request.split()) == redis.ask(*request.split()), request
        for _ in range(ROUNDS):
            requests = ["DEL s a b c d e f"]
            for last in range(12, 52):
                requests.append(random.choice(on_strings(random) if last % 4 == 0 else on_streams(random, last)))
            words = [request.split() for request in requests]
            for place, (one, other) in enumerate(zip(ours.pipeline(words), redis.pipeline(words), strict=True)):
                assert one == other, requests[: place + 1]
            assert state(ours) == state(redis), requests
        # A trim that passes over pending entries in several blocks.
        words = [("DEL", "s"), *(("XADD", "s", number, "f", "v") for number in range(1, 5000)), ("XGROUP", "CREATE", "s", "g", 4000)]
        words += [("XCLAIM", "s", "g", "c", 0, 1500, 1501, 3000, "FORCE", "JUSTID"), ("XTRIM", "s", "MAXLEN", 1100, "ACKED")]
        words += [("XRANGE", "s", "-", "+"), ("XTRIM", "s", "MAXLEN", 10, "DELREF")]
        assert ours.pipeline(words) == redis.pipeline(words) and state(ours) == state(redis)
