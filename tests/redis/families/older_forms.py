"""Commands that do what another one does: older forms of SET, pops that wait, and scripts that are called by name."""

from __future__ import annotations

from hashlib import sha1
from random import Random

from collections_grammar import LISTS, SORTED
from grammar import KEYS, MILLISECONDS, SECONDS, SHARED, VALUES

SCRIPTS = ["return redis.call('TYPE', KEYS[1])", "return redis.call('SET', KEYS[1], ARGV[1])"]
LIBRARY = """#!lua name=older
redis.register_function{function_name='kind', flags={'no-writes'}, callback=function(keys) return redis.call('TYPE', keys[1]) end}
redis.register_function('put', function(keys, values) return redis.call('SET', keys[1], values[1]) end)"""
# As short as can be: each pop that finds nothing waits for it.
TIMEOUTS = ["0.001", "0.001", "0.001", "-1", "x"]

CASES = """
RPUSH {o}list a
BRPOP {o}none {o}list 1
BRPOP {o}list 0.001
"""


def draw(random: Random) -> list[str]:
    return random.choices([string, by_name, blocking], weights=[4, 4, 1])[0](random)


def string(random: Random) -> list[str]:
    key, value = random.choice(KEYS), random.choice(VALUES)
    return random.choice(
        [
            [random.choice(["GETSET", "SETNX"]), key, value],
            ["SETEX", key, random.choice(SECONDS), value],
            ["PSETEX", key, random.choice(MILLISECONDS), value],
            [random.choice(["ECHO", "PING"]), value],
        ]
    )


def by_name(random: Random) -> list[str]:
    script = random.choice(SCRIPTS)
    digest = sha1(script.encode(), usedforsecurity=False).hexdigest()
    arguments = ["1", random.choice(SHARED), random.choice(VALUES)]
    return random.choice(
        [
            ["SCRIPT", "LOAD", script],
            ["SCRIPT", "EXISTS", digest],
            ["FUNCTION", "LOAD", "REPLACE", LIBRARY],
            [random.choice(["EVALSHA", "EVALSHA_RO"]), digest, *arguments],
            [random.choice(["FCALL", "FCALL_RO"]), random.choice(["kind", "put", "none"]), *arguments],
        ]
    )


def blocking(random: Random) -> list[str]:
    lists, sets, timeout = random.sample(LISTS, 2), random.sample(SORTED, 2), random.choice(TIMEOUTS)
    ends = random.choices(["LEFT", "RIGHT"], k=2)
    return random.choice(
        [
            [random.choice(["BLPOP", "BRPOP", "BRPOPLPUSH"]), *lists, timeout],
            ["BLMOVE", *lists, *ends, timeout],
            ["BLMPOP", timeout, "2", *lists, ends[0]],
            [random.choice(["BZPOPMIN", "BZPOPMAX"]), *sets, timeout],
            ["BZMPOP", timeout, "2", *sets, random.choice(["MIN", "MAX"])],
        ]
    )
