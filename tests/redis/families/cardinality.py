"""Commands on HyperLogLogs. The counts must be equal, and so must the registers."""

from __future__ import annotations

from random import Random

from grammar import SHARED
from wire import Reply


def elements(numbers: range) -> str:
    return " ".join(f"visitor:{number}" for number in numbers)


CASES = f"""
# Sparse and dense strings, and their union.
PFADD {{h}}empty
PFADD {{h}}empty
GET {{h}}empty
PFADD {{h}}few {elements(range(300))}
PFADD {{h}}many {elements(range(200, 20_000))}
GET {{h}}few
GET {{h}}many
PFCOUNT {{h}}few
PFCOUNT {{h}}many
PFCOUNT {{h}}few {{h}}many {{h}}none
EXPIRE {{h}}few 1000
PFMERGE {{h}}few {{h}}many
TTL {{h}}few
GET {{h}}few
PFMERGE {{h}}new
GET {{h}}new

# Strings that are none, or are damaged.
SET text hello
PFADD text a
PFADD longer a b c
APPEND longer x
PFCOUNT longer
PFMERGE longer
PFADD other a b c
SETRANGE other 4 x
PFCOUNT other
"""

# Other commands stay away from these, since Valkey caches a count in their strings.
SKETCHES = ["k:sketch1", "k:sketch2", "k:sketch3"]
CACHED_COUNT = slice(8, 16)


def draw(random: Random) -> list[str]:
    key = random.choice(SKETCHES)
    others = random.choices([*SKETCHES, random.choice(SHARED)], k=random.randrange(3))
    count, among = random.choice([0, 1, 1, 5, 400]), random.choice([10, 10**12])
    added = ["PFADD", key, *(str(random.randrange(among)) for _ in range(count))]
    return random.choices([added, ["PFCOUNT", key, *others], ["PFMERGE", key, *others], ["DEL", key]], [8, 8, 2, 1])[0]


def normal(words: list[str], reply: Reply) -> Reply:
    if words[0] == "GET" and isinstance(reply, bytes) and reply.startswith(b"HYLL"):
        return reply[: CACHED_COUNT.start] + reply[CACHED_COUNT.stop :]
    return reply
