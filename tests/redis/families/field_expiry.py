"""Fields of hashes that expire."""

from __future__ import annotations

from random import Random

from grammar import SHARED
from wire import Reply

# Valkey counts an expired field until its background task has removed it. The pauses leave time for that.
CASES = """
HSET h a 1 b 2 c 3 d 4
HEXPIRE h 10000 FIELDS 1 c
OBJECT ENCODING h
HPEXPIRE h 30 FIELDS 3 a b none
PAUSE 1000
HLEN h
HGETALL h
HMGET h a c
HEXISTS h b
HWALK h
HRANDFIELD h 10
HTTL h FIELDS 4 a b c d
HDEL h a
HSETNX h a 5
HINCRBY h b 1
HTTL h FIELDS 2 a b

MULTI
HSETEX h PX 30 FIELDS 2 a 1 b 2
EXPIRE h 1000
EXEC
PAUSE 1000
EXISTS h
TYPE h
KEYS *
HSET h a 1
TTL h

HSETEX {h}a PXAT 4000000000499 FIELDS 2 a 1 b 2
HINCRBY {h}a a 1
HINCRBYFLOAT {h}a a 0.5
HSET {h}a b 3
COPY {h}a {h}b
RENAME {h}b {h}c
HPEXPIRETIME {h}c FIELDS 2 a b
HEXPIRETIME {h}a FIELDS 2 a b
HPEXPIREAT {h}a 9223372036854775807 FIELDS 1 a
HEXPIRETIME {h}a FIELDS 1 a
HGETDEL {h}a FIELDS 3 a a b
EXISTS {h}a

HSET h a 1
HEXPIRE h 100 FIELD 1 a
HEXPIRE h 100 NX XX GT
HEXPIRE h 100 NX FIELDS 1
HTTL h FIELD 1 a
HGETEX h EX 10 FIELDS
HGETEX h EX FIELDS 1 a
HSETEX h FIELDS 1 a 1 b
MULTI
HSETEX h FXX EX 10000 FIELDS 1 a 2
HGETEX h PERSIST FIELDS 1 a
HTTL h FIELDS 1 a
EXEC
"""

KEYS = [*SHARED, "k:fields", "k:fields", "k:more"]
NAMES = ["a", "b", "c", "d", "e"]
# Far in the future, over, or wrong.
TIMES = {
    "EX": ["10000", "50000", "50000", "0", "-1", "x", "9223372036854775807"],
    "PX": ["20000000", "60000000", "60000000", "0", "-5", "9223372036854775807"],
    "EXAT": ["4000000000", "5000000000", "1", "0", "-1", "9223372036854775807"],
    "PXAT": ["4000000000000", "4500000000000", "1", "-1", "x"],
}
EXPIRE = {"HEXPIRE": "EX", "HPEXPIRE": "PX", "HEXPIREAT": "EXAT", "HPEXPIREAT": "PXAT"}
# How many units of each reply make 5,000 seconds.
ROUNDED = {"HTTL": 5_000, "HPTTL": 5_000_000, "HEXPIRETIME": 5_000, "HPEXPIRETIME": 5_000_000}


def draw(random: Random) -> list[str]:
    key = random.choice(KEYS)

    def fields(*values: str) -> list[str]:
        names = random.choices(NAMES, k=random.randint(1, 3))
        count = random.choice(["0", "7", "-1", "x"]) if random.random() < 0.05 else str(len(names))
        return ["FIELDS", count, *(word for name in names for word in (name, *values))]

    def some(*options: str) -> list[str]:
        return random.choices(options, k=random.choice([0, 0, 0, 1, 1, 2]))

    def expiry(word: str) -> list[str]:
        unit = random.choice([*TIMES, *TIMES, word, ""])
        return [unit, random.choice(TIMES[unit])] if unit in TIMES else [unit] if unit else []

    match random.randrange(10):
        case 0 | 1:
            name = random.choice(list(EXPIRE))
            # Two relative times are equal or not, depending on the millisecond.
            options = some("NX", "XX", "GT", "LT", "NO") if name.endswith("AT") else some("NX", "XX")
            return [name, key, random.choice(TIMES[EXPIRE[name]]), *options, *fields()]
        case 2 | 3:
            return [random.choice([*ROUNDED, "HPERSIST", "HGETDEL"]), key, *fields()]
        case 4:
            return ["HGETEX", key, *expiry("PERSIST"), *fields()]
        case 5 | 6 | 7:
            options = [*some("NX", "XX", "FNX", "FXX"), *expiry("KEEPTTL")]
            return ["HSETEX", key, *options, *fields(str(random.randrange(9)))]
        case 8:
            name = random.choice(["HSET", "HSETNX", "HINCRBY"])
            return [name, key, random.choice(NAMES), "1"]
        case _:
            return [random.choice(["HGETALL", "HLEN", "HLEN", "EXISTS", "DEL"]), key]


def normal(words: list[str], reply: Reply) -> Reply:
    """Times that depend on the clock are rounded. Those that do not are at least 4,000,000,000 s, and stay exact."""
    name = words[0].upper()
    if name not in ROUNDED or not isinstance(reply, list):
        return reply

    def rounded(time: Reply) -> Reply:
        if not isinstance(time, int) or time < 0:
            return time
        is_far = time >= 100_000 * ROUNDED[name]
        if name.endswith("TTL"):
            return b"far" if is_far else round(time / ROUNDED[name])
        return time if time >= 800_000 * ROUNDED[name] else b"soon"

    return [rounded(time) for time in reply]
