#!/usr/bin/env python3
"""Sends the same commands to a real Valkey and to Quorate's Redis API, and compares the replies, errors included.

    tests/redis/compare.py target/release/quorate

The program is `quorate`, or `valkey-server` to test the comparison itself. Each part runs in RESP2 and in RESP3:

    cases         `cases.txt`, with and without its hash tags
    commands      random commands of `grammar.py`, in several databases
    batches       the same in pipelines, transactions and scripts (`batches.py`)
    waiters       blocked clients with one key each (`waiters.py`)
    wide-waiters  blocked clients with several keys, or with a destination

Differences that are meant are in `differences.py` with their reason; any other one fails.

Each module in `families/` adds more commands. It has `CASES` and `draw(random)`. It may have `normal(words, reply)`, which
drops what may differ from a reply, and `reason(words, valkey, quorate)`.
"""

from __future__ import annotations

import argparse
import importlib
import os
import re
import shlex
import sys
import time
from ast import literal_eval
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path
from types import ModuleType

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from batches import Batch, draw_batch
from clusters import Cluster, temporary_cluster
from differences import reason
from grammar import KEYS, PRICES, Grammar, Words
from servers import ELECTION_TIMEOUT, VALKEY, await_ready
from waiters import Scenario, first_difference
from wire import Connection, Error, Reply, Unordered

# Replies that are times: they may differ by as much as passes between the two servers.
TIMES_MS = {"PTTL", "PEXPIRETIME"}
TIMES_S = {"TTL", "EXPIRETIME"}
SHOWN_MAX = 20
PARTS = ["cases", "commands", "batches", "waiters", "wide-waiters"]
# How --commands translates into the size of the other parts.
COMMANDS_PER_BATCH = 8
COMMANDS_PER_SCENARIO = 100
# A waiter that is not served costs a timeout.
FAILED_SCENARIOS_MAX = 3
HASH_TAG = re.compile(r"\{([a-z]|day)\}")
SHARE_OF_TRANSACTIONS = 0.01
# Replies whose elements are in no order. RESP3 says so itself of some.
UNORDERED = {"KEYS", "HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF"}
# Replies that depend on chance.
RANDOM = {"SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "RANDOMKEY"}
WALKS = {"WALK": "SCAN", "HWALK": "HSCAN", "SWALK": "SSCAN", "ZWALK": "ZSCAN"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server that is compared with Valkey")
    parser.add_argument("--commands", type=int, default=10_000, help="how many random commands to send")
    parser.add_argument("--seed", type=int, default=1, help="chooses the random commands")
    names = sorted(path.stem for path in Path(__file__).with_name("families").glob("*.py"))
    parser.add_argument("--family", choices=names, help="sends mostly the commands of this module of families/")
    parser.add_argument("--parts", nargs="+", choices=PARTS, help="default: all, or with --family the first two")
    parser.add_argument("--nodes", type=int, default=1, help="how many nodes to start")
    parser.add_argument("--shards", type=int, default=8, help="how many shards they have")
    parser.add_argument("--databases", nargs="+", default=["0", "1", "15"], help="the databases of random commands")
    options = parser.parse_args()
    families = [importlib.import_module(f"families.{name}") for name in names if options.family in (None, name)]
    os.environ.update(ELECTION_TIMEOUT)
    with temporary_cluster(options.program) as cluster:
        comparison = Comparison(cluster.start_valkey(), start_candidate(cluster, options), families)
        try:
            for part in options.parts or (PARTS[:2] if options.family else PARTS):
                before = len(comparison.differences)
                run_part(comparison, part, options)
                print(f"{part}: {len(comparison.differences) - before} differences", flush=True)
        finally:
            status = comparison.report()
    sys.exit(status)


def start_candidate(cluster: Cluster, options: argparse.Namespace) -> int:
    """Starts the server that is compared with Valkey, and returns its port."""
    if Path(options.program).name == VALKEY:
        return cluster.cleanup.enter_context(temporary_cluster(options.program)).start_valkey()
    first = cluster.start_shards(options.nodes, options.shards)[0]
    await_ready(first.process, first.redis_port, first.log)
    return first.redis_port


def run_part(comparison: Comparison, part: str, options: argparse.Namespace) -> None:
    grammar = Grammar(options.seed, options.databases)
    if part == "cases":
        if options.family is None:
            lines = Path(__file__).with_name("cases.txt").read_text().split("\n")
            # WAIT and WAITAOF count copies, and Valkey runs alone.
            comparison.run_cases("\n".join(it for it in lines if options.nodes == 1 or not it.startswith("WAIT")))
        for family in comparison.families:
            comparison.run_cases(family.CASES)
    elif part == "commands":
        comparison.run_random(grammar, options.commands, 0.5 if options.family is None else 0.9)
    elif part == "batches":
        comparison.run_batches(grammar, options.commands // COMMANDS_PER_BATCH)
    else:
        comparison.run_waiters(grammar, options.commands // COMMANDS_PER_SCENARIO, part == "wide-waiters")


class Comparison:
    """Two servers that get the same commands."""

    def __init__(self, valkey_port: int, quorate_port: int, families: list[ModuleType]) -> None:
        self.ports = (valkey_port, quorate_port)
        self.families = families
        self.reasons = [*(family.reason for family in families if hasattr(family, "reason")), reason]
        self.asked = 0
        # The longest that both servers took for the same requests since they were emptied.
        self.longest_s = 0.0
        self.meant: Counter[str] = Counter()
        self.differences: list[str] = []

    def run_cases(self, text: str) -> None:
        for version in ("2", "3"):
            for block in blocks(text):
                self.run(block, version)

    def run_random(self, grammar: Grammar, count: int, share_of_families: float) -> None:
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

    def run_batches(self, grammar: Grammar, count: int) -> None:
        for version in ("2", "3"):
            with self.connections(version) as (valkey, quorate):
                for _ in range(count // 2):
                    batch = draw_batch(grammar)
                    with self.timed():
                        replies = batch.send(valkey), batch.send(quorate)
                    if not self.judge_batch(batch, *replies):
                        # The data may differ now, which would cause further differences.
                        for connection in (valkey, quorate):
                            connection.pipeline([["SELECT", "0"], ["FLUSHALL"]])

    def run_waiters(self, grammar: Grammar, count: int, has_several_keys: bool) -> None:
        scenarios = (Scenario(grammar.random, grammar.databases, has_several_keys) for _ in range(count))
        found = (first_difference(scenario, self.ports, grammar.random.choice("23")) for scenario in scenarios)
        self.differences.extend(islice(filter(None, found), FAILED_SCENARIOS_MAX))

    def run(self, commands: Iterator[Words], version: str) -> None:
        with self.connections(version) as (valkey, quorate):
            for words in commands:
                if words[0] == "PAUSE":
                    time.sleep(int(words[1]) / 1000)
                else:
                    with self.timed():
                        replies = ask(valkey, words), ask(quorate, words)
                    self.judge(words, *replies)

    @contextmanager
    def timed(self) -> Iterator[None]:
        began = time.monotonic()
        yield
        self.longest_s = max(self.longest_s, time.monotonic() - began)

    @contextmanager
    def connections(self, version: str) -> Iterator[tuple[Connection, Connection]]:
        """New connections to both servers, which are emptied."""
        with closing(Connection(self.ports[0])) as valkey, closing(Connection(self.ports[1])) as quorate:
            for connection in (valkey, quorate):
                connection.ask("HELLO", version)
                connection.ask("FLUSHALL")
            self.longest_s = 0.0
            yield valkey, quorate

    def judge_batch(self, batch: Batch, expected: list[tuple[Words, Reply]], found: list[tuple[Words, Reply]]) -> bool:
        context = "\n    in: " + "; ".join(map(shlex.join, batch.requests))
        if len(expected) != len(found):
            self.differences.append(f"the last reply{context}\n    Valkey:  {expected[-1][1]!r}\n    Quorate: {found[-1][1]!r}")
            return False
        return all(self.judge(words, theirs, ours, context) for (words, theirs), (_, ours) in zip(expected, found, strict=True))

    def judge(self, words: Words, expected: Reply, found: Reply, context: str = "") -> bool:
        """Records how two replies differ. Returns whether that is acceptable."""
        self.asked += 1
        for each in [normal, *(family.normal for family in self.families if hasattr(family, "normal"))]:
            expected, found = each(words, expected), each(words, found)
        if is_same(words[0].upper(), expected, found, 2 + self.longest_s):
            return True
        why = next(filter(None, (each(words, expected, found) for each in self.reasons)), None)
        if why is None:
            self.differences.append(f"{shlex.join(words):.1000}{context}\n    Valkey:  {expected!r:.200}\n    Quorate: {found!r:.200}")
        else:
            self.meant[why] += 1
        return why is not None

    def report(self) -> int:
        for why, count in self.meant.items():
            print(f"meant, {count} times: {why}")
        for difference in self.differences[:SHOWN_MAX]:
            print(difference)
        print(f"{self.asked} commands, {len(self.differences)} replies that differ from those of Valkey")
        return 1 if self.differences else 0


def blocks(text: str) -> Iterator[Iterator[list[str]]]:
    for block in text.split("\n\n"):
        for variant in dict.fromkeys([block, HASH_TAG.sub(r"<\1>", block)]):
            lines = [line for line in variant.splitlines() if line and not line.startswith("#")]
            if lines:
                yield map(shlex.split, lines)


def ask(connection: Connection, words: list[str]) -> Reply:
    """The reply to a command. Some commands take further requests to keep both servers alike."""
    name = words[0].upper()
    if name in WALKS:
        return walk(connection, WALKS[name], words[1:])
    if name == "DBSIZE":
        # Valkey counts keys that have expired until somebody asks for them.
        connection.ask("EXISTS", *KEYS, *PRICES)
    reply = connection.ask(*words)
    if name == "SPOP" and not isinstance(reply, Error):
        return put_back(connection, words[1], reply)
    return reply


def normal(words: Words, reply: Reply) -> Reply:
    """A reply without what may differ from one server to another: the order of keys, and what chance decides."""
    name = words[0].upper()
    if name in UNORDERED and isinstance(reply, list):
        return sorted(reply, key=repr)
    if name == "HGETALL" and isinstance(reply, list):
        return sorted(map(repr, zip(reply[::2], reply[1::2], strict=True)))  # type: ignore[return-value]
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


def is_same(name: str, expected: Reply, found: Reply, slack_s: float) -> bool:
    if isinstance(expected, int) and isinstance(found, int) and expected > 0:
        tolerance = 1000 * slack_s if name in TIMES_MS else slack_s if name in TIMES_S else 0
        return abs(expected - found) <= tolerance
    if isinstance(expected, Error) and isinstance(found, Error):
        return expected.text.strip() == found.text.strip()
    return expected == found


if __name__ == "__main__":
    main()
