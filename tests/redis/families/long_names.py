"""Keys, fields, members, groups and consumers around the lengths at which the store keeps them in another way."""

from __future__ import annotations

from random import Random

# The head of a member in its leaf, a pack, pieces of 16 KiB, the longest short name, and the longest key of the engine.
LENGTHS = [47, 48, 8192, 32767, 32768, 32769, 32804, 49152, 49153, 65536]
# They share more than 32 KiB, or one is the beginning of another.
NAMES = ["j" * (length - 1) + last for length in LENGTHS for last in "ajx"] + ["j" * 40_000 + it + "j" * 9_000 for it in "ax"]
LONG = [name for name in NAMES if len(name) > 49_000]
STRINGS, HASHES, SETS, SCORED, TIED = (
    [f"long:{kind}", f"long:{kind}:" + "k" * 33_000, f"long:{kind}:" + "k" * 70_000] for kind in ("string", "hash", "set", "zset", "tied")
)
ONE, OTHER, KEY = LONG[0], LONG[1], "k" * 40_000

CASES = f"""
ZADD jobs {" ".join(f"0 {name}" for name in reversed(NAMES))}
ZRANGE jobs 0 -1
ZRANGEBYSCORE jobs 0 0 LIMIT 20 3
ZREMRANGEBYRANK jobs 10 20
SORT jobs ALPHA DESC
BZPOPMIN jobs 1
EVAL "return redis.call('ZREM', KEYS[1], unpack(redis.call('ZRANGE', KEYS[1], -3, -1)))" 1 jobs
ZPOPMAX jobs 100

SET {KEY} 1 EXAT 4000000000
WATCH {KEY}
INCR {KEY}
MULTI
DEL {KEY}
EXEC
RPUSH list {KEY}
SORT list BY nosort GET *
RENAME {KEY} {KEY}2
EXPIRETIME {KEY}2
MOVE {KEY}2 1
SWAPDB 0 1
WALK MATCH k*2
RANDOMKEY

GEOADD places 13 52 {ONE} 13.1 52 {OTHER}
GEOSEARCH places FROMMEMBER {OTHER} BYRADIUS 50 km ASC

XADD {KEY} 1 f v
XADD {KEY} 2 f v
XGROUP CREATE {KEY} {OTHER} 0
XGROUP CREATE {KEY} {ONE} 0
XGROUP CREATE {KEY} z 0
XGROUP CREATE {KEY} a 0
XREADGROUP GROUP {ONE} {OTHER} COUNT 1 STREAMS {KEY} >
XREADGROUP GROUP {ONE} {ONE} STREAMS {KEY} >
COPY {KEY} copy
XPENDING copy {ONE}
XGROUP DELCONSUMER copy {ONE} {OTHER}
XGROUP DESTROY copy {OTHER}
XINFO GROUPS {KEY}
XINFO GROUPS copy
"""


def draw(random: Random) -> list[str]:
    return random.choices([on_key, on_hash, on_set, on_scored, on_tied], weights=[1, 2, 2, 3, 3])[0](random)


def on_key(random: Random) -> list[str]:
    key, other = random.sample(random.choice([STRINGS, HASHES, SETS, SCORED, TIED]), 2)
    return random.choice(
        [
            ["APPEND", random.choice(STRINGS), "x"],
            ["MGET", *STRINGS],
            [random.choice(["TYPE", "PERSIST", "EXPIRETIME"]), key],
            ["EXPIREAT", key, "4000000000"],
            ["RENAMENX", key, other],
            ["COPY", key, other, "REPLACE"],
        ]
    )


def on_hash(random: Random) -> list[str]:
    key, (name, other) = random.choice(HASHES), random.sample(NAMES, 2)
    return random.choice(
        [
            ["HSET", key, name, "1", other, "2"],
            ["HINCRBY", key, name, "3"],
            [random.choice(["HDEL", "HMGET"]), key, name, other],
            ["HEXPIREAT", key, random.choice(["4000000000", "1"]), "FIELDS", "2", name, other],
            [random.choice(["HEXPIRETIME", "HPERSIST"]), key, "FIELDS", "2", name, other],
            [random.choice(["HGETALL", "HWALK", "HRANDFIELD"]), key],
        ]
    )


def on_set(random: Random) -> list[str]:
    (key, other), names = random.sample(SETS, 2), random.sample(NAMES, 3)
    return random.choice(
        [
            [random.choice(["SADD", "SADD", "SREM", "SMISMEMBER"]), key, *names],
            ["SADD", key, *names],
            ["SMOVE", key, other, names[0]],
            [random.choice(["SINTER", "SDIFF"]), key, other],
            ["SUNIONSTORE", key, key, other],
            ["SWALK", key, "MATCH", "*x", "COUNT", "2"],
            ["SRANDMEMBER", key, "2"],
        ]
    )


def on_scored(random: Random) -> list[str]:
    (key, other), name, score = random.sample(SCORED, 2), random.choice(NAMES), random.choice("012")
    return random.choice(
        [
            *[["ZADD", key, *(word for name in random.sample(NAMES, 3) for word in (score, name))]] * 3,
            ["ZINCRBY", key, "1", name],
            [random.choice(["ZRANK", "ZREVRANK", "ZSCORE", "ZREM"]), key, name],
            ["ZRANGEBYSCORE", key, score, "+inf", "LIMIT", "2", "3"],
            [random.choice(["ZREVRANGE", "ZREMRANGEBYRANK"]), key, "3", "5"],
            [random.choice(["ZPOPMIN", "ZPOPMAX", "ZWALK"]), key],
            [random.choice(["ZUNIONSTORE", "ZINTERSTORE"]), key, "2", key, other, "AGGREGATE", "MIN"],
        ]
    )


def on_tied(random: Random) -> list[str]:
    """All members have one score, which the commands on ranges of names need."""
    key, other = random.sample(TIED, 2)
    low, high = (random.choice("[(") + name for name in sorted(random.sample(NAMES, 2)))
    return random.choice(
        [
            *[["ZADD", key, *(word for name in random.sample(NAMES, 4) for word in ("0", name))]] * 3,
            ["ZRANGEBYLEX", key, low, high, "LIMIT", "1", "3"],
            ["ZREVRANGEBYLEX", key, high, low, "LIMIT", "0", "2"],
            [random.choice(["ZLEXCOUNT", "ZREMRANGEBYLEX"]), key, low, high],
            ["ZRANGESTORE", other, key, low, high, "BYLEX"],
        ]
    )
