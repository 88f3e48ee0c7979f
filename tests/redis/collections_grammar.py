"""Random commands on hashes, lists, sets and sorted sets, right and wrong ones."""

from __future__ import annotations

import random
from collections.abc import Callable

Words = list[str]

# Each type has its own keys, so that commands find what others have left.
HASHES = ["k:hash1", "k:hash2"]
LISTS = ["k:list1", "k:list2"]
SETS = ["k:set1", "k:set2", "k:set3"]
SORTED = ["k:sorted1", "k:sorted2", "k:sorted3"]
# All members have the same score: what a range by name means is not defined else. So no other command may write to it.
NAMED = "k:named"
ALL = [*HASHES, *LISTS, *SETS, *SORTED]

NAMES = ["a", "b", "c", "d", "e", "10", "-3", "", "a longer name", "x" * 70]
VALUES = ["", "0", "7", "-12", "1.5", "text", "9223372036854775807", "y" * 70]
INDEXES = ["0", "1", "2", "-1", "-2", "5", "-6", "100", "-100", "x", "9223372036854775807", "-9223372036854775808"]
COUNTS = ["0", "1", "2", "5", "100", "-1", "x"]
SAMPLES = ["0", "1", "2", "5", "-1", "-7", "x"]
SCORES = ["0", "1", "2", "2", "-1.5", "3.25", "1e3", "inf", "-inf", "x", "nan", "", "0.1", "1e30"]
EDGES = ["-inf", "+inf", "0", "(0", "1", "(1", "2", "-1.5", "(3.25", "1000", "(inf", "x", "("]
NAME_EDGES = ["-", "+", "[a", "(a", "[c", "(c", "[", "(", "[x", "x", ""]


class CollectionsGrammar:
    """Draws commands. The same random numbers give the same commands."""

    def __init__(self, numbers: random.Random) -> None:
        self.random = numbers
        self.rules: list[Callable[[], Words]] = [
            self.on_hash,
            self.on_hash,
            self.on_list,
            self.on_list,
            self.on_set,
            self.several_sets,
            self.on_sorted,
            self.on_sorted,
            self.part,
            self.several_sorted,
            self.any_type,
        ]

    def draw(self) -> Words:
        words = self.random.choice(self.rules)()
        if self.random.random() < 0.04:
            return words[:-1] if self.random.random() < 0.5 else [*words, self.pick(["k:x", "k:set1"])]
        return words

    def pick(self, choices: list[str]) -> str:
        return self.random.choice(choices)

    def key(self, keys: list[str]) -> str:
        """Mostly a key of that type."""
        return self.pick(ALL if self.random.random() < 0.03 else keys)

    def some(self, choices: list[str], most: int = 4) -> Words:
        return [self.pick(choices) for _ in range(self.random.randint(1, most))]

    def maybe(self, *words: str) -> Words:
        return list(words) if self.random.random() < 0.3 else []

    def on_hash(self) -> Words:
        key, name, value = self.key(HASHES), self.pick(NAMES), self.pick(VALUES)
        pairs = [word for _ in range(self.random.randint(1, 4)) for word in (self.pick(NAMES), self.pick(VALUES))]
        return self.random.choice(
            [
                ["HSET", key, *pairs],
                ["HSET", key, *pairs],
                ["HMSET", key, *pairs],
                ["HSETNX", key, name, value],
                ["HGET", key, name],
                ["HMGET", key, *self.some(NAMES)],
                ["HDEL", key, *self.some(NAMES)],
                [self.pick(["HGETALL", "HKEYS", "HVALS", "HLEN"]), key],
                [self.pick(["HEXISTS", "HSTRLEN"]), key, name],
                ["HINCRBY", key, name, self.pick(["1", "-5", "9223372036854775807", "x", "1.5"])],
                ["HINCRBYFLOAT", key, self.pick(["f", "g"]), self.pick(["0.5", "-2", "x", "1e2"])],
                ["HWALK", key, *self.maybe("MATCH", self.pick(["a*", "?", "*"])), *self.maybe("COUNT", "3")],
                ["HRANDFIELD", key, *self.maybe(self.pick(SAMPLES)), *self.maybe("WITHVALUES")],
            ]
        )

    def on_list(self) -> Words:
        key, other, value = self.key(LISTS), self.key(LISTS), self.pick(VALUES)
        ends = ["LEFT", "RIGHT", "left", "x"]
        options = [
            *self.maybe("RANK", self.pick(["1", "2", "-1", "-2", "0"])),
            *self.maybe("COUNT", self.pick(COUNTS)),
            *self.maybe("MAXLEN", self.pick(COUNTS)),
        ]
        return self.random.choice(
            [
                [self.pick(["LPUSH", "RPUSH"]), key, *self.some(VALUES, 8)],
                [self.pick(["LPUSH", "RPUSH"]), key, *self.some(VALUES, 8)],
                [self.pick(["LPUSHX", "RPUSHX"]), key, *self.some(VALUES)],
                [self.pick(["LPOP", "RPOP"]), key, *self.maybe(self.pick(COUNTS))],
                ["LLEN", key],
                ["LINDEX", key, self.pick(INDEXES)],
                ["LRANGE", key, self.pick(INDEXES), self.pick(INDEXES)],
                ["LTRIM", key, self.pick(["0", "1", "-9"]), self.pick(["-1", "-2", "6", "x"])],
                # Valkey cuts an index of LSET to 32 bits, and writes to an element that was not meant.
                ["LSET", key, self.pick(INDEXES[:-2]), value],
                ["LREM", key, self.pick(["0", "1", "-1", "2", "-2", "x"]), value],
                ["LINSERT", key, self.pick(["BEFORE", "after", "x"]), value, self.pick(VALUES)],
                ["LPOS", key, value, *options],
                ["LMOVE", key, other, self.pick(ends), self.pick(ends)],
                ["RPOPLPUSH", key, other],
                ["LMPOP", self.pick(["1", "2", "2", "0", "3"]), key, other, self.pick(ends), *self.maybe("COUNT", "2")],
            ]
        )

    def on_set(self) -> Words:
        key = self.key(SETS)
        return self.random.choice(
            [
                ["SADD", key, *self.some(NAMES)],
                ["SADD", key, *self.some(["1", "2", "3", "50"])],
                ["SREM", key, *self.some(NAMES)],
                [self.pick(["SCARD", "SMEMBERS"]), key],
                ["SISMEMBER", key, self.pick(NAMES)],
                ["SMISMEMBER", key, *self.some(NAMES)],
                ["SPOP", key, *self.maybe(self.pick(COUNTS))],
                ["SRANDMEMBER", key, *self.maybe(self.pick(SAMPLES))],
                ["SWALK", key, *self.maybe("MATCH", self.pick(["a*", "?", "*"])), *self.maybe("COUNT", "3")],
            ]
        )

    def several_sets(self) -> Words:
        keys = [self.key(SETS) for _ in range(self.random.randint(1, 3))]
        limit = self.maybe("LIMIT", self.pick(["0", "1", "2", "-1", "x"]))
        return self.random.choice(
            [
                [self.pick(["SINTER", "SUNION", "SDIFF"]), *keys],
                [self.pick(["SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE"]), self.key(SETS), *keys],
                ["SINTERCARD", self.pick([str(len(keys)), "0", "99"]), *keys, *limit],
                ["SMOVE", self.key(SETS), self.key(SETS), self.pick(NAMES)],
            ]
        )

    def on_sorted(self) -> Words:
        key, name = self.key(SORTED), self.pick(NAMES)
        pairs = [word for _ in range(self.random.randint(1, 5)) for word in (self.pick(SCORES[:9]), self.pick(NAMES))]
        options = [word for word in ("NX", "XX", "gt", "LT", "CH", "incr") if self.random.random() < 0.12]
        return self.random.choice(
            [
                ["ZADD", key, *pairs],
                ["ZADD", key, *options, *pairs],
                ["ZADD", key, *options, self.pick(SCORES), name],
                ["ZADD", NAMED, *(word for name in self.some(NAMES) for word in ("0", name))],
                ["ZINCRBY", key, self.pick(SCORES), name],
                ["ZREM", key, *self.some(NAMES)],
                [self.pick(["ZSCORE", "ZRANK", "ZREVRANK"]), key, name],
                ["ZMSCORE", key, *self.some(NAMES)],
                ["ZCARD", key],
                [self.pick(["ZPOPMIN", "ZPOPMAX"]), key, *self.maybe(self.pick(COUNTS))],
                ["ZMPOP", self.pick(["1", "1", "0"]), key, self.pick(["MIN", "max", "x"]), *self.maybe("COUNT", "2")],
                ["ZMPOP", "2", key, self.key(SORTED), "MIN"],
                ["ZWALK", key, *self.maybe("MATCH", self.pick(["a*", "?", "*"])), *self.maybe("COUNT", "3")],
                ["ZRANDMEMBER", key, *self.maybe(self.pick(SAMPLES)), *self.maybe("WITHSCORES")],
            ]
        )

    def part(self) -> Words:
        key, scores = self.key(SORTED), self.maybe("WITHSCORES")
        ranks, edges, names = self.some_two(INDEXES), self.some_two(EDGES), self.some_two(NAME_EDGES)
        limit = self.maybe("LIMIT", self.pick(["0", "1", "2", "-1"]), self.pick(["0", "1", "3", "-1", "x"]))
        reversed_ = self.maybe("REV")
        return self.random.choice(
            [
                [self.pick(["ZRANGE", "ZREVRANGE"]), key, *ranks, *scores],
                ["ZRANGE", key, *ranks, *reversed_, *limit, *scores],
                ["ZRANGE", key, *edges, "BYSCORE", *reversed_, *limit, *scores],
                ["ZRANGE", NAMED, *names, "BYLEX", *reversed_, *limit, *scores],
                [self.pick(["ZRANGEBYSCORE", "ZREVRANGEBYSCORE"]), key, *edges, *scores, *limit],
                [self.pick(["ZRANGEBYLEX", "ZREVRANGEBYLEX"]), NAMED, *names, *limit],
                ["ZCOUNT", key, *edges],
                ["ZLEXCOUNT", NAMED, *names],
                ["ZRANGESTORE", self.key(SORTED), key, *edges, "BYSCORE", *reversed_, *limit],
                ["ZRANGESTORE", self.key(SORTED), key, *ranks, *reversed_],
                ["ZREMRANGEBYRANK", key, *ranks],
                ["ZREMRANGEBYSCORE", key, *edges],
                ["ZREMRANGEBYLEX", NAMED, *names],
            ]
        )

    def some_two(self, choices: list[str]) -> Words:
        return [self.pick(choices), self.pick(choices)]

    def several_sorted(self) -> Words:
        keys = [self.key([*SORTED, *SORTED, *SETS]) for _ in range(self.random.randint(1, 3))]
        count = self.pick([str(len(keys))] * 8 + ["0", "99", "x"])
        weights = self.maybe("WEIGHTS", *(self.pick(["1", "2", "-0.5", "1", "x"]) for _ in keys))
        options = [*weights, *self.maybe("AGGREGATE", self.pick(["SUM", "min", "MAX", "x"]))]
        scores = self.maybe("WITHSCORES")
        return self.random.choice(
            [
                [self.pick(["ZUNION", "ZINTER"]), count, *keys, *options, *scores],
                ["ZDIFF", count, *keys, *scores],
                [self.pick(["ZUNIONSTORE", "ZINTERSTORE"]), self.key(SORTED), count, *keys, *options],
                ["ZDIFFSTORE", self.key(SORTED), count, *keys],
                ["ZINTERCARD", count, *keys, *self.maybe("LIMIT", self.pick(["0", "1", "-1"]))],
            ]
        )

    def any_type(self) -> Words:
        key, other = self.pick(ALL), self.pick(ALL)
        return self.random.choice(
            [
                ["TYPE", key],
                ["GET", key],
                ["OBJECT", "ENCODING", key],
                ["DEL", key],
                ["EXPIRE", key, self.pick(["1000", "0", "5000"])],
                ["TTL", key],
                ["RENAME", key, self.same_type(key)],
                ["COPY", key, self.same_type(key), *self.maybe("REPLACE")],
                ["MGET", key, other],
                ["WALK", "TYPE", self.pick(["hash", "list", "set", "zset", "string"])],
            ]
        )

    def same_type(self, key: str) -> str:
        """Another key that holds the same type, mostly."""
        family = next(keys for keys in (HASHES, LISTS, SETS, SORTED) if key in keys)
        return self.key(family)
