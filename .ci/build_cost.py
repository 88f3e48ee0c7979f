"""Checks what the README's commands compile against their budgets: build_cost.py UP_MB_MAX SMOKE_MB_MAX

The compiler's time follows the machine code that it produces. The size of that code does not depend on the host's speed or load.
The cost of a command is the code of all crates that it compiles, build scripts and their dependencies included.
`cargo smoke` pays only for what `cargo up` has not compiled, and it must compile no library of `cargo up` again.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

# An unoptimised byte takes about a fifth of the time of an optimised one.
UNOPTIMISED_WEIGHT = 0.2
CRATES_SHOWN = 12


@dataclass(frozen=True)
class Unit:
    """One run of the compiler."""

    name: str
    package: str
    # Cargo links the files of the package that it was asked for into a second folder, so the inode tells units apart.
    file: Path = field(compare=False)
    inode: int
    is_optimised: bool

    @property
    def is_library(self) -> bool:
        return self.file.suffix == ".rlib"


def build_arguments(alias: str) -> list[str]:
    """The arguments with which Cargo builds what an alias of .cargo/config.toml runs."""
    aliases = tomllib.loads(Path(".cargo/config.toml").read_text())["alias"]
    command, *flags = shlex.split(aliases[alias].partition(" -- ")[0])
    return [*{"run": ["build"], "test": ["test", "--no-run"]}[command], *flags]


def units_of(alias: str) -> set[Unit]:
    """Builds what is missing. Cargo reports the units that were built before too, and repeats their warnings."""
    printed = subprocess.check_output(["cargo", *build_arguments(alias), "--message-format=json"], text=True)
    units = set()
    for message in map(json.loads, printed.splitlines()):
        if message["reason"] == "compiler-message":
            sys.exit(f"error: `cargo {alias}` prints a warning:\n{message['message']['rendered']}")
        if message["reason"] == "compiler-artifact":
            file = Path(message["executable"] or message["filenames"][0])
            is_optimised = message["profile"]["opt_level"] != "0"
            units.add(Unit(message["target"]["name"], message["package_id"], file, file.stat().st_ino, is_optimised))
    return units


def functions_in(file: Path) -> dict[str, int]:
    """The size in bytes of each function, by its symbol."""
    printed = subprocess.run(["nm", "--portability", "--defined-only", file], capture_output=True, text=True, check=True).stdout
    rows = (line.split() for line in printed.splitlines())
    return {row[0]: int(row[3], 16) for row in rows if len(row) == 4 and row[1] in "tTW"}


def costs_of(units: set[Unit]) -> dict[Unit, float]:
    """The weighted MB of each unit. A program pays only for the functions that it has not linked from a library."""
    functions = {unit: functions_in(unit.file) for unit in units}
    linked = {symbol for unit in units if unit.is_library for symbol in functions[unit]}

    def cost(unit: Unit) -> float:
        own = sum(size for symbol, size in functions[unit].items() if unit.is_library or symbol not in linked)
        return own * (1 if unit.is_optimised else UNOPTIMISED_WEIGHT) / 1e6

    return {unit: cost(unit) for unit in units}


def is_within_budget(alias: str, costs: dict[Unit, float], mb_max: float) -> bool:
    total = sum(costs.values())
    largest = sorted(costs, key=costs.__getitem__, reverse=True)[:CRATES_SHOWN]
    print(", ".join(f"{unit.name} {costs[unit]:.2f}" for unit in largest))
    print(f"`cargo {alias}` compiles {total:.2f} weighted MB in {len(costs)} units, and has a budget of {mb_max}")
    if total > mb_max:
        print(f'error: `cargo {alias}` has outgrown its budget; see "Build time" in CONTRIBUTING.md')
    return 0 < total <= mb_max


def main(up_mb_max: str, smoke_mb_max: str) -> None:
    up = units_of("up")
    smoke = units_of("smoke") - up
    libraries = {(unit.package, unit.name) for unit in up if unit.is_library}
    repeated = sorted(unit.name for unit in smoke if unit.is_library and (unit.package, unit.name) in libraries)
    if repeated:
        sys.exit(f"error: `cargo smoke` compiles these libraries of `cargo up` again: {', '.join(repeated)}")
    costs = costs_of(up | smoke)
    verdicts = [
        is_within_budget(alias, {unit: costs[unit] for unit in units}, float(mb_max))
        for alias, units, mb_max in (("up", up, up_mb_max), ("smoke", smoke, smoke_mb_max))
    ]
    sys.exit(0 if all(verdicts) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
