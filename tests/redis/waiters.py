"""Random scenarios in which clients block, and another client feeds them. Both servers must serve the same clients alike."""

from __future__ import annotations

import re
import select
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import pairwise
from random import Random

from batches import in_script, in_transaction
from grammar import Words
from wire import WITHIN_S, Connection, Reply

# For each type: commands that wait for {keys} or only for {key}, that add, that take, and that show a value.
WAITS = {
    "list": ["BLPOP {keys} 0", "BRPOP {keys} 0", "BLMPOP 0 {count} {keys} LEFT COUNT 2"],
    "zset": ["BZPOPMIN {keys} 0", "BZPOPMAX {keys} 0", "BZMPOP 0 {count} {keys} MIN COUNT 2"],
    "stream": ["XREAD BLOCK 0 STREAMS {keys} {last}", "XREADGROUP GROUP g c{n} COUNT 1 BLOCK 0 STREAMS {keys} {new}"],
}
MOVING_WAITS = ["BLMOVE {key} {other} LEFT RIGHT 0", "BRPOPLPUSH {key} {other} 0"]
ADDS = {
    "list": ["RPUSH {key} x{n}", "LPUSH {key} x{n} y{n} z{n}"],
    "zset": ["ZADD {key} {n} x{n}", "ZADD {key} {n} x{n} 1 y{n} 2 z{n}"],
    "stream": ["XADD {key} {n}-1 f v"],
}
TAKES = {
    "list": ["LPOP {key}", "LMOVE {key} {other} LEFT LEFT"],
    "zset": ["ZPOPMIN {key}", "ZUNIONSTORE {other} 1 {key}"],
    "stream": ["XREADGROUP GROUP g feeder STREAMS {key} >"],
}
SHOWS = {"list": ["LRANGE {} 0 -1"], "zset": ["ZRANGE {} 0 -1 WITHSCORES"], "stream": ["XRANGE {} - +", "XPENDING {} g"]}


class Scenario:
    """Draws the steps of one scenario. Its keys have new names, so they lie in other shards each time.

    Keys that are fed together serve their waiters in any order, so no result may depend on that. With several keys, all waiters
    have the `same` keys; or they have `any` keys, or form a `chain` of moves, and each write feeds one key.
    """

    def __init__(self, random: Random, databases: list[str], has_several_keys: bool) -> None:
        self.random, self.databases = random, databases[:2]
        self.type = random.choice(["list", "list", "zset", "stream"])
        self.keys = [f"q{number}" for number in random.sample(range(1_000_000), 3)]
        self.serial = 0
        shapes = ["same", "any", "chain"] if self.type == "list" else ["same", "any"]
        self.shape = random.choice(shapes) if has_several_keys else "one"
        self.links = list(pairwise(self.keys)) if self.shape == "chain" else []

    def fill(self, template: str, key: str) -> Words:
        self.serial += 1
        others = self.random.sample([other for other in self.keys if other != key], 2)
        keys = [key, *others[: {"same": 2, "any": self.random.randrange(3)}.get(self.shape, 0)]]
        lists = {"keys": " ".join(keys), "count": len(keys), "last": "$ " * len(keys), "new": "> " * len(keys)}
        return template.format(key=key, other=others[0], n=self.serial, **lists).split()

    def key(self) -> str:
        return self.random.choices(self.keys, [6, 2, 1])[0]

    def select(self) -> Words:
        return ["SELECT", self.databases[-1 if self.random.random() < 0.2 else 0]]

    def on_all_keys(self, templates: list[str]) -> list[Words]:
        commands = [template.format(key).split() for key in self.keys for template in templates]
        return [words for database in self.databases for words in [["SELECT", database], *commands]]

    def wait(self) -> Words:
        if self.links and self.random.random() < 0.7:
            key, other = self.links.pop(0)
            return self.random.choice(MOVING_WAITS).format(key=key, other=other).split()
        return self.fill(self.random.choice(WAITS[self.type]), self.key())

    def feed(self) -> list[Words]:
        pick, key = self.random.choice, self.key()
        commands = [self.fill(pick(ADDS[self.type]), key)]
        afterwards = [*TAKES[self.type] * 3, "RENAME {key} {other}", "COPY {key} {other}", "DEL {key}"]
        if len(self.databases) > 1:
            afterwards += [*(f"MOVE {{key}} {database}" for database in self.databases), f"SWAPDB {' '.join(self.databases)}"]
        for _ in range(self.random.randrange(3)):
            adds = self.random.random() < 0.3
            commands.append(self.fill(pick(ADDS[self.type]), self.key()) if adds else self.fill(pick(afterwards), key))
        if self.shape in ("any", "chain"):
            first, *rest = (words for words in commands if words[0] != "SWAPDB")
            return [self.select(), *pick([[first], in_transaction([first]), [in_script([first], [])]]), *rest]
        return [self.select(), *pick([commands, commands, in_transaction(commands), [in_script(commands, pick([[], [key]]))]])]


class Clients:
    """The clients of one server."""

    def __init__(self, port: int, version: str, stack: ExitStack) -> None:
        self.port, self.version, self.stack = port, version, stack
        self.feeder = self.connect()
        self.waiting: dict[int, Connection] = {}

    def connect(self) -> Connection:
        connection = self.stack.enter_context(closing(Connection(self.port)))
        connection.ask("HELLO", self.version)
        return connection

    def blocked(self) -> int:
        return int(re.findall(r"\\nblocked_clients:(\d+)", repr(self.feeder.ask("INFO", "clients")))[0])

    def block(self, number: int, database: Words, words: Words) -> None:
        self.waiting[number] = self.connect()
        self.waiting[number].ask(*database)
        self.waiting[number].send(*words)

    def served(self, at_least: int = 0) -> dict[int, Reply]:
        """The new replies of waiters, once every other waiter counts as blocked."""
        replies: dict[int, Reply] = {}

        def is_settled() -> bool:
            for number, connection in list(self.waiting.items()):
                if select.select([connection.socket], [], [], 0)[0]:
                    replies[number] = self.waiting.pop(number).read()
            return len(replies) >= at_least and self.blocked() == len(self.waiting)

        if not eventually(is_settled):
            replies[-1] = f"{len(self.waiting)} clients wait, and INFO counts {self.blocked()}".encode()
        return replies


def eventually(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + WITHIN_S
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.001)
    return True


def steps(scenario: Scenario, valkey: Clients, quorate: Clients) -> Iterator[tuple[str, object, object]]:
    """Executes the scenario. Yields each step with its result at both servers."""

    def send(commands: list[Words], name: str = "") -> tuple[str, object, object]:
        return name or "; ".join(map(shlex.join, commands)), valkey.feeder.pipeline(commands), quorate.feeder.pipeline(commands)

    yield "earlier waiters have left", valkey.served(), quorate.served()
    if scenario.type == "stream":
        yield send(scenario.on_all_keys(["XGROUP CREATE {} g 0 MKSTREAM"]), "each key is an empty stream with the group g")
    for number in range(8):
        if number < 2 or scenario.random.random() < 0.3:
            database, words = scenario.select(), scenario.wait()
            valkey.block(number, database, words)
            quorate.block(number, database, words)
            yield f"waiter {number}: {shlex.join(database)}; {shlex.join(words)}", None, None
        else:
            yield send(scenario.feed())
        expected = valkey.served()
        yield f"  served: {sorted(expected)}", expected, quorate.served(len(expected))
    yield send(scenario.on_all_keys(SHOWS[scenario.type]))


def first_difference(scenario: Scenario, ports: tuple[int, int], version: str) -> str | None:
    """The steps up to the first one in which the servers differ, if there is one."""
    lines = []
    with ExitStack() as stack:
        valkey, quorate = (Clients(port, version, stack) for port in ports)
        for line, expected, found in steps(scenario, valkey, quorate):
            lines.append(line)
            if expected != found:
                return "\n".join([*lines, f"    Valkey:  {expected!r}", f"    Quorate: {found!r}"])
    return None
