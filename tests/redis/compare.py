#!/usr/bin/env python3
"""Sends the same commands to a real Valkey and to Quorate's Redis API, and compares the replies, errors included.

    tests/redis/compare.py target/release/quorate

The program is `quorate`, of which one node is started, or `standalone`, which has the API only. First come the cases of
`cases.txt`, and then random commands of `grammar.py`, both in RESP2 and in RESP3. Differences that are meant are in
`differences.py` with their reason; any other one fails.

Each module in `families/` adds more commands. It has `CASES` and `draw(random)`. It may have `normal(words, reply)`, which
drops what may differ from a reply, and `reason(words, valkey, quorate)`.
"""

from __future__ import annotations

import argparse
import importlib
import os
import shlex
import sys
import tempfile
import time
from ast import literal_eval
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

sys.dont_write_bytecode = True

from differences import reason
from grammar import KEYS, PRICES, Grammar
from servers import ELECTION_TIMEOUT, quorate, running, valkey
from wire import Connection, Error, Reply, Unordered

# Replies that are times: they may differ by as much as passes between the two servers.
TIMES_MS = {"PTTL", "PEXPIRETIME"}
TIMES_S = {"TTL", "EXPIRETIME"}
SHOWN_MAX = 20
SHARE_OF_TRANSACTIONS = 0.01
# Replies whose elements are in no order. RESP3 says so itself of some.
UNORDERED = {"KEYS", "HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF"}
# Replies that depend on chance.
RANDOM = {"SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "RANDOMKEY"}
WALKS = {"WALK": "SCAN", "HWALK": "HSCAN", "SWALK": "SSCAN", "ZWALK": "ZSCAN"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server that is compared with Valkey")
    parser.add_argument("--port", type=int, default=23_100, help="the first of ten ports")
    parser.add_argument("--commands", type=int, default=10_000, help="how many random commands to send")
    parser.add_argument("--seed", type=int, default=1, help="chooses the random commands")
    names = sorted(path.stem for path in Path(__file__).with_name("families").glob("*.py"))
    parser.add_argument("--family", choices=names, help="sends mostly the commands of this module of families/")
    options = parser.parse_args()
    families = [importlib.import_module(f"families.{name}") for name in names if options.family in (None, name)]
    os.environ.update(ELECTION_TIMEOUT)
    with tempfile.TemporaryDirectory() as name:
        directory, port = Path(name), options.port
        with (
            running(valkey(port, directory), port, directory / "valkey.log"),
            quorate(options.program, port + 1, directory) as (quorate_port, _),
        ):
            comparison = Comparison(port, quorate_port, families)
            if options.family is None:
                comparison.run_cases(Path(__file__).with_name("cases.txt").read_text())
            for family in families:
                comparison.run_cases(family.CASES)
            comparison.run_random(options.seed, options.commands, 0.5 if options.family is None else 0.9)
    sys.exit(comparison.report())


class Comparison:
    """Two servers that get the same commands."""

    def __init__(self, valkey_port: int, quorate_port: int, families: list[ModuleType]) -> None:
        self.ports = (valkey_port, quorate_port)
        self.families = families
        self.reasons = [*(family.reason for family in families if hasattr(family, "reason")), reason]
        self.asked = 0
        self.meant: Counter[str] = Counter()
        self.differences: list[str] = []

    def run_cases(self, text: str) -> None:
        for version in ("2", "3"):
            for block in blocks(text):
                self.run(block, version)

    def run_random(self, seed: int, count: int, share_of_families: float) -> None:
        grammar = Grammar(seed)

        def draw(count: int) -> Iterator[list[str]]:
            for _ in range(count):
                if grammar.random.random() < SHARE_OF_TRANSACTIONS:
                    yield from grammar.transaction()
                elif self.families and grammar.random.random() < share_of_families:
                    yield grammar.random.choice(self.families).draw(grammar.random)
                else:
                    yield grammar.draw()

        half = count // 2
        self.run(draw(half), "2")
        self.run(draw(count - half), "3")

    def ask(self, connection: Connection, words: list[str]) -> Reply:
        reply = ask(connection, words)
        for family in self.families:
            if hasattr(family, "normal"):
                reply = family.normal(words, reply)
        return reply

    def run(self, commands: Iterator[list[str]], version: str) -> None:
        """Sends commands to both, on new connections to empty databases."""
        valkey, quorate = (Connection(port) for port in self.ports)
        for connection in (valkey, quorate):
            connection.ask("HELLO", version)
            connection.ask("FLUSHALL")
        for words in commands:
            if words[0] == "PAUSE":
                time.sleep(int(words[1]) / 1000)
                continue
            expected, found = self.ask(valkey, words), self.ask(quorate, words)
            self.asked += 1
            if is_same(words[0].upper(), expected, found):
                continue
            why = next(filter(None, (each(words, expected, found) for each in self.reasons)), None)
            if why is None:
                line = shlex.join(words)
                self.differences.append(f"{line}\n    Valkey:  {expected!r:.200}\n    Quorate: {found!r:.200}")
            else:
                self.meant[why] += 1
        valkey.close()
        quorate.close()

    def report(self) -> int:
        for why, count in self.meant.items():
            print(f"meant, {count} times: {why}")
        for difference in self.differences[:SHOWN_MAX]:
            print(difference)
        print(f"{self.asked} commands, {len(self.differences)} replies that differ from those of Valkey")
        return 1 if self.differences else 0


def blocks(text: str) -> Iterator[Iterator[list[str]]]:
    for block in text.split("\n\n"):
        lines = [line for line in block.splitlines() if line and not line.startswith("#")]
        if lines:
            yield (shlex.split(line) for line in lines)


def ask(connection: Connection, words: list[str]) -> Reply:
    """The reply to a command, without what may differ from one server to another: the order of keys, and what chance decides."""
    name = words[0].upper()
    if name in WALKS:
        return walk(connection, WALKS[name], words[1:])
    if name == "DBSIZE":
        # Valkey counts keys that have expired until somebody asks for them.
        connection.ask("EXISTS", *KEYS, *PRICES)
    reply = connection.ask(*words)
    if name in UNORDERED and isinstance(reply, list):
        return sorted(reply, key=repr)
    if name == "HGETALL" and isinstance(reply, list):
        return sorted(map(repr, zip(reply[::2], reply[1::2], strict=True)))  # type: ignore[return-value]
    if name == "SPOP" and not isinstance(reply, Error):
        return put_back(connection, words[1], reply)
    if name in RANDOM and reply is not None and not isinstance(reply, Error):
        return len(reply) if isinstance(reply, list) else b"something"
    return reply


def put_back(connection: Connection, key: str, popped: Reply) -> Reply:
    """How many members were taken out. They are added again, since the other server has taken out others."""
    if popped is None:
        return None
    members = popped.members if isinstance(popped, Unordered) else popped if isinstance(popped, list) else [popped]
    count = len(members)
    members = [literal_eval(member) if isinstance(member, str) else member for member in members]
    if members:
        connection.ask("SADD", key, *members)  # type: ignore[arg-type]
    return count


def walk(connection: Connection, command: str, options: list[str]) -> Reply:
    """What is on all pages. `options` begins with the key, if the command has one."""
    key, options = ([], options) if command == "SCAN" else (options[:1], options[1:])
    cursor: Reply = b"0"
    found: set[str] = set()
    while True:
        assert isinstance(cursor, bytes)
        page = connection.ask(command, *key, cursor, *options)
        if not isinstance(page, list):
            return page
        cursor, keys = page
        assert isinstance(keys, list)
        if command in {"HSCAN", "ZSCAN"} and not {"NOVALUES", "NOSCORES"} & set(options):
            keys = list(zip(keys[::2], keys[1::2], strict=True))  # type: ignore[arg-type]
            if command == "ZSCAN":
                # Valkey tells the scores of a large set with more digits here than anywhere else.
                keys = [(name, float(score)) for name, score in keys]  # type: ignore[misc, arg-type]
        found.update(map(repr, keys))
        if cursor == b"0":
            return sorted(found)  # type: ignore[return-value]


def is_same(name: str, expected: Reply, found: Reply) -> bool:
    if isinstance(expected, int) and isinstance(found, int) and expected > 0:
        tolerance = 2000 if name in TIMES_MS else 2 if name in TIMES_S else 0
        return abs(expected - found) <= tolerance
    if isinstance(expected, Error) and isinstance(found, Error):
        return expected.text.strip() == found.text.strip()
    return expected == found


if __name__ == "__main__":
    main()
