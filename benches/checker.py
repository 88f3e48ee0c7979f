#!/usr/bin/env python3
"""Time and memory of `quorate check history`, for generated histories of several lengths.

Ten clients overlap, and one operation in a thousand has no answer. An invalid history has one stale read, near its end.
"""

import argparse
import json
import os
import random
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

CLIENTS = 10
KEYS = 6
OPERATIONS_PER_KEY = 100

# Takes the number of an operation, and whether a read is to be stale. Returns its function, and the values of its two events.
Store = Callable[[int, bool], tuple[str, Any, Any]]


def registers(draw: random.Random, is_one_key: bool) -> Store:
    values: dict[int, int] = {}

    def execute(number: int, is_stale: bool) -> tuple[str, Any, Any]:
        key = 0 if is_one_key or is_stale else number // OPERATIONS_PER_KEY + draw.randrange(KEYS)
        if is_stale or draw.random() < 0.5:
            return "read", [key, None], [key, None if is_stale else values.get(key)]
        values[key] = number
        return "write", [key, number], [key, number]

    return execute


def lists(draw: random.Random) -> Store:
    elements: dict[int, list[int]] = {}

    def execute(number: int, is_stale: bool) -> tuple[str, Any, Any]:
        asked: list[list[Any]] = [["r", 0, None]] if is_stale else []
        answered: list[list[Any]] = [["r", 0, []]] if is_stale else []
        for step in range(draw.randint(1, 4)):
            key = number * 4 // OPERATIONS_PER_KEY + draw.randrange(KEYS)
            if draw.random() < 0.5:
                elements.setdefault(key, []).append(4 * number + step)
                asked.append(["append", key, 4 * number + step])
                answered.append(asked[-1])
            else:
                asked.append(["r", key, None])
                answered.append(["r", key, list(elements.get(key, []))])
        return "txn", asked, answered

    return execute


def events(store: Store, draw: random.Random, operations: int, is_invalid: bool) -> Iterator[dict[str, Any]]:
    """Each operation takes effect when it is invoked, and completes after some later ones were."""
    processes = list(range(CLIENTS))
    running: dict[int, dict[str, Any]] = {}
    for number in range(operations):
        client = draw.randrange(CLIENTS)
        if completion := running.pop(client, None):
            yield completion
            processes[client] += CLIENTS * (completion["type"] == "info")
        is_stale = is_invalid and number == operations - 100
        f, asked, answered = store(number, is_stale)
        yield {"type": "invoke", "process": processes[client], "f": f, "value": asked}
        ending = "info" if draw.random() < 0.001 and not is_stale else "ok"
        running[client] = {"type": ending, "process": processes[client], "f": f, "value": answered}
    yield from running.values()


def measure(binary: str, history: Path) -> str:
    check = subprocess.Popen([binary, "check", "history", history, "--json"], stdout=subprocess.PIPE)
    assert check.stdout
    verdict = json.load(check.stdout)["verdict"]
    usage = os.wait4(check.pid, 0)[2]
    return f"{verdict}, {usage.ru_utime + usage.ru_stime:.1f} s, {usage.ru_maxrss / 1024:,.0f} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="a release build with the lab")
    parser.add_argument("--operations", type=int, nargs="+", default=[100_000, 1_000_000])
    arguments = parser.parse_args()
    cases: list[tuple[str, Callable[[random.Random], Store], bool]] = [
        ("registers", lambda draw: registers(draw, False), False),
        ("registers, with a stale read", lambda draw: registers(draw, False), True),
        ("one register", lambda draw: registers(draw, True), False),
        ("list-append", lists, False),
        ("list-append, with a stale read", lists, True),
    ]
    print("| history | " + " | ".join(f"{count:,} operations" for count in arguments.operations) + " |")
    print("|---" * (1 + len(arguments.operations)) + "|")
    with tempfile.TemporaryDirectory() as folder:
        history = Path(folder, "history.jsonl")
        for name, store, is_invalid in cases:
            cells = [name]
            for count in arguments.operations:
                draw = random.Random(1)
                with history.open("w") as file:
                    file.writelines(json.dumps(event) + "\n" for event in events(store(draw), draw, count, is_invalid))
                cells.append(measure(arguments.binary, history))
            print("| " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
