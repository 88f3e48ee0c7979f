"""Streams and consumer groups, for compare.py."""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable
from random import Random

from grammar import SHARED
from wire import Error, Reply

Words = list[str]

CASES = """
# A log of events.
XADD events * kind login user 7
XADD events * kind logout
XLEN events
XRANGE events - +
XREVRANGE events + - COUNT 1
XREAD STREAMS events +
XREAD BLOCK 10 STREAMS events $
XREAD BLOCK 0 COUNT 1 STREAMS events 0
TYPE events
OBJECT ENCODING events
WALK TYPE stream
XTRIM events MAXLEN 0
EXISTS events
XINFO STREAM events
XADD events 5 too low

# Workers, one of which stops.
XGROUP CREATE {q}jobs workers $ MKSTREAM
XADD {q}jobs 1 job a
XADD {q}jobs 2 job b
XADD {q}jobs 3 job c
XREADGROUP GROUP workers ann COUNT 2 BLOCK 0 STREAMS {q}jobs >
XREADGROUP GROUP workers bob STREAMS {q}jobs >
XREADGROUP GROUP workers bob BLOCK 10 STREAMS {q}jobs >
XACK {q}jobs workers 3
XDEL {q}jobs 1
XREADGROUP GROUP workers ann STREAMS {q}jobs 0
XAUTOCLAIM {q}jobs workers bob 100000 0
PAUSE 30
XAUTOCLAIM {q}jobs workers bob 20 0
XPENDING {q}jobs workers
COPY {q}jobs {q}copy
RENAME {q}copy {q}moved
XINFO STREAM {q}moved FULL
PEXPIRE {q}moved 1
PAUSE 20
XINFO GROUPS {q}moved
MULTI
XREAD BLOCK 0 STREAMS {q}jobs $
XREADGROUP GROUP workers ann BLOCK 0 STREAMS {q}jobs >
XPENDING {q}jobs none
XADD {q}jobs 4 job d
EXEC

# In scripts, which do not wait.
EVAL "return redis.call('xadd', KEYS[1], 'maxlen', '~', 1000, 1, 'a', 'b')" 1 s
EVAL "redis.call('xadd', KEYS[1], '1-*', 'c', 1); return redis.call('xrange', KEYS[1], '-', '+')" 1 s
EVAL "local id = redis.call('xadd', KEYS[1], '*', 'a', 'b'); return redis.call('xdel', KEYS[1], id)" 1 t
EVAL "return redis.call('xread', 'block', 0, 'streams', KEYS[1], '$')" 1 s
EVAL "return redis.call('xread', 'streams', KEYS[1], 0)" 1 s
EVAL "redis.setresp(3); return redis.call('xread', 'streams', KEYS[1], 0).map.s" 1 s
EVAL "return redis.pcall('xreadgroup', 'group', 'g', 'ann', 'streams', KEYS[1], '>')" 1 s
EVAL "return redis.call('xgroup', 'create', 's', 'g', 0)" 0
EVAL "return redis.call('xreadgroup', 'group', 'g', 'ann', 'block', 0, 'streams', KEYS[1], '>')" 1 s
EVAL "redis.call('xdel', KEYS[1], 1); return redis.call('xreadgroup', 'group', 'g', 'ann', 'streams', KEYS[1], 0)" 1 s
EVAL "return redis.call('xautoclaim', KEYS[1], 'g', 'bob', 0, 0)" 1 s
EVAL_RO "return redis.call('xinfo', 'groups', KEYS[1])" 1 s
EVAL "return {redis.call('xack', KEYS[1], 'g', '1-1'), redis.call('xpending', KEYS[1], 'g')}" 1 s
XINFO STREAM s FULL

# Timeouts that end too late.
XREAD BLOCK 9223372036854775807 STREAMS s 0
XREADGROUP GROUP g ann BLOCK 9223372036854775000 STREAMS s >
BLPOP s 9223372036854775

# The ends of the ids.
XADD ends 0-* a b
XADD ends 0-0 a b
XADD ends 5-18446744073709551615 a b
XADD ends 5-* a b
XADD ends 6-* a b
XADD ends 18446744073709551615-18446744073709551614 a b
XADD ends * a b
XADD ends * a b
XRANGE ends (18446744073709551615-18446744073709551615 +
XRANGE ends - (0-0
XRANGE ends (5 (6
XREAD STREAMS ends 18446744073709551615-18446744073709551615
XTRIM ends MINID 18446744073709551615-18446744073709551615
XDEL ends 18446744073709551615-18446744073709551615
XINFO STREAM ends FULL

# Ids that begin again.
XADD again 9 a b
XTRIM again MAXLEN 0
XSETID again 1 ENTRIESADDED 0
XADD again 2 c d
XINFO STREAM again
COMMAND GETKEYS XREADGROUP GROUP streams streams COUNT 1 STREAMS a b 0 0
COMMAND GETKEYS XINFO STREAM again
"""

# Mostly keys that no other family uses, so that streams grow.
KEYS = [*(f"k:stream{number}" for number in (1, 1, 1, 1, 1, 1, 2, 2, 2)), *SHARED[:2]]
GROUPS = ["g", "g", "g", "h", ""]
CONSUMERS = ["ann", "bob", ""]
COUNTS = ["1", "1", "2", "3", "10", "0", "-1"]
# No entry is idle for the long time, unless a claim has said so.
IDLE_MS = ["0", "0", "-5", "500000000"]
WRONG = ["x", "", "-", "+", "$", ">", "(", "1-", "-1", "1-2-3", "99999999999999999999", "COUNT", "LIMIT", "JUSTID"]
# An id that a server has made of its time.
TIMED_ID = re.compile(rb"\d{13}-\d+")
# What depends on the time, or on how Valkey keeps a stream.
UNSTABLE = {b"radix-tree-keys", b"radix-tree-nodes", b"idle", b"inactive", b"seen-time", b"active-time"}
# Rises while commands are drawn, as the ids of a stream do.
CLOCK = itertools.count(100)


class Draw:
    """Draws one command."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.now = next(CLOCK) // 6
        self.key, self.group, self.consumer = map(random.choice, (KEYS, GROUPS, CONSUMERS))

    def maybe(self, *words: str, chance: float = 0.3) -> Words:
        return list(words) if self.random.random() < chance else []

    def id(self) -> str:
        ms = max(0, self.now - int(self.random.expovariate(0.15)))
        return self.random.choice([f"{ms}", f"{ms}-0", f"{ms}-1"])

    def ids(self) -> Words:
        return [self.id() for _ in range(self.random.randint(1, 4))]

    def edge(self, end: str) -> str:
        return self.random.choice([end, end, self.id(), f"({self.id()}"])

    def count(self) -> Words:
        return self.maybe("COUNT", self.random.choice(COUNTS), chance=0.6)

    def trimming(self) -> Words:
        length = str(self.random.choice([0, 2, 5, 10, 20, 20]))
        # With `~`, the servers may keep different numbers of entries.
        nothing = ["MAXLEN", "~", "100000", *self.maybe("LIMIT", "5")]
        return self.random.choice([["MAXLEN", *self.maybe("="), length], ["MINID", self.id()], nothing])

    def add(self) -> Words:
        entry_id = self.random.choice([f"{self.now}-*", f"{self.now}-*", f"{self.now}", self.id()])
        options = self.maybe("NOMKSTREAM", chance=0.1) + self.maybe(*self.trimming(), chance=0.1)
        return ["XADD", self.key, *options, entry_id, "field", str(self.now), *self.maybe("field", "")]

    def change(self) -> Words:
        past = self.maybe("ENTRIESADDED", str(self.random.randint(0, 40))) + self.maybe("MAXDELETEDID", self.id())
        deletion = ["XDEL", self.key, *self.ids()]
        choices = [deletion, deletion, ["XTRIM", self.key, *self.trimming()], ["XSETID", self.key, self.id(), *past]]
        return self.random.choice([*choices, *choices, ["DEL", self.key], ["COPY", KEYS[0], self.key, "REPLACE"]])

    def read(self) -> Words:
        keys = [self.key, *self.maybe(self.random.choice(KEYS))]
        starts = [self.random.choice(["0", "$", "+", self.id()]) for _ in keys]
        return self.random.choice(
            [
                ["XLEN", self.key],
                ["XRANGE", self.key, self.edge("-"), self.edge("+"), *self.count()],
                ["XREVRANGE", self.key, self.edge("+"), self.edge("-"), *self.count()],
                ["XREAD", *self.count(), "STREAMS", *keys, *starts],
            ]
        )

    def manage(self) -> Words:
        start = self.random.choice(["0", "$", self.id()])
        read = self.maybe("ENTRIESREAD", str(self.random.randint(-1, 30)), chance=0.15)
        create = ["CREATE", self.key, self.group, start, *self.maybe("MKSTREAM"), *read]
        others = [
            ["SETID", self.key, self.group, start, *read],
            ["DESTROY", self.key, self.group],
            ["CREATECONSUMER", self.key, self.group, self.consumer],
            ["DELCONSUMER", self.key, self.group, self.consumer],
        ]
        return ["XGROUP", *self.random.choice([create, create, create, *others])]

    def consume(self) -> Words:
        keys = [self.key, *self.maybe(self.random.choice(KEYS))]
        starts = [self.random.choice([">", ">", ">", "0", self.id()]) for _ in keys]
        options = self.count() + self.maybe("NOACK", chance=0.1)
        return ["XREADGROUP", "GROUP", self.group, self.consumer, *options, "STREAMS", *keys, *starts]

    def settle(self) -> Words:
        claim = [self.key, self.group, self.consumer, self.random.choice(IDLE_MS)]
        options = self.maybe("FORCE") + self.maybe("RETRYCOUNT", "7") + self.maybe("LASTID", self.id(), chance=0.1)
        options += self.maybe(*self.random.choice([["IDLE", "900000000"], ["TIME", "1000"], ["IDLE", "-1"]]))
        return self.random.choice(
            [
                ["XACK", self.key, self.group, *self.ids()],
                ["XCLAIM", *claim, *self.ids(), *options, *self.maybe("JUSTID")],
                ["XAUTOCLAIM", *claim, self.edge("-"), *self.count(), *self.maybe("JUSTID")],
            ]
        )

    def describe(self) -> Words:
        span = [self.edge("-"), self.edge("+"), self.random.choice(COUNTS), *self.maybe(self.consumer)]
        return self.random.choice(
            [
                ["XPENDING", self.key, self.group],
                ["XPENDING", self.key, self.group, *self.maybe("IDLE", self.random.choice(IDLE_MS)), *span],
                ["XINFO", "STREAM", self.key, *self.maybe("FULL", *self.count(), chance=0.6)],
                ["XINFO", "GROUPS", self.key],
                ["XINFO", "CONSUMERS", self.key, self.group],
            ]
        )


RULES: list[Callable[[Draw], Words]] = [
    *[Draw.add] * 3,
    *[Draw.consume, Draw.settle, Draw.describe] * 2,
    Draw.change,
    Draw.read,
    Draw.manage,
]


def draw(random: Random) -> Words:
    words = random.choice(RULES)(Draw(random))
    if random.random() < 0.08 and words[0].startswith("X"):
        # The last word is lost, doubled or wrong. Keys stay what they are, and so in one slot.
        is_read = "STREAMS" in words
        wrong = [[], [random.choice(WRONG)], [words[-1], random.choice(WRONG)]]
        words[-1:] = wrong[1] if is_read else random.choice(wrong)
    return words


def normal(words: Words, reply: Reply) -> Reply:
    name = words[0].upper()
    if name == "EXEC":
        # A transaction may hold any command on a stream.
        return without_times(reply, has_lists=True) if has_id(reply) else reply
    return without_times(reply, name in {"XPENDING", "XINFO"}) if name.startswith("X") else reply


def has_id(reply: Reply) -> bool:
    return re.search(r"b'\d+-\d+'|b'inactive'", repr(reply)) is not None


def without_times(reply: Reply, has_lists: bool) -> Reply:
    """`has_lists` says whether the reply may list pending entries, each of which has a time before its last number."""
    if isinstance(reply, bytes):
        return b"an id with a time" if TIMED_ID.fullmatch(reply) else reply
    if isinstance(reply, dict):
        unstable = set(map(str, UNSTABLE))
        return {key: is_set(value) if key in unstable else without_times(value, has_lists) for key, value in reply.items()}
    if not isinstance(reply, list):
        return reply
    match reply:
        case [bytes() as first, *middle, int(), int() as deliveries] if has_lists and len(middle) < 2 and b"-" in first:
            return [first, *middle, deliveries]
    return [
        is_set(value) if isinstance(name, bytes) and name in UNSTABLE else without_times(value, has_lists)
        for name, value in zip([None, *reply], reply, strict=False)
    ]


def is_set(number: Reply) -> bool:
    return number != -1


def reason(words: Words, valkey: Reply, quorate: Reply) -> str | None:
    is_missing = isinstance(valkey, Error) and valkey.text.startswith(("NOGROUP", "ERR The XGROUP subcommand"))
    is_wrong = isinstance(quorate, Error) and quorate.text.startswith("ERR") and "requires the key" not in quorate.text
    if words[0].upper().startswith("X") and is_missing and is_wrong:
        return "ids and options are judged before the group is looked for"
    return None
