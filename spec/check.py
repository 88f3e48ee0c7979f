#!/usr/bin/env python3
"""Checks the specifications with tla-checker, and validates simulated runs of Raft against them. See README.md."""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

SPEC = Path(__file__).resolve().parent
# The checker stops at depth 100 and at a million states unless it is told otherwise, and its `Nat` ends at 100.
UNLIMITED = ["--max-depth", "1000000", "--max-states", "100000000", "--symbolic-integers"]

# Each model, and the rules without which it must fail.
MODELS = {
    "RaftElections": ["one_vote_a_term", "waits_for_the_disk"],
    "RaftLogs": ["votes_for_logs_as_new", "checks_the_previous_entry", "keeps_what_matches", "commits_only_what_matches"],
    "RaftDisks": ["waits_for_the_disk"],
    "RaftMembers": ["moves_one_vote", "joint_needs_both"],
    "RaftWipe": ["counts_only_named_incarnations", "strangers_do_not_campaign"],
    "RaftReadmission": [],
    "Commit": [
        "prepared_locks_stay",
        "confirm_needs_the_lock",
        "prepare_needs_the_lock",
        "all_prepare_first",
        "decide_needs_the_lock",
        "abort_ends_the_lock",
        "asks_the_decider",
        "forgets_only_when_all_have_applied",
    ],
}
# Bugs in the code of Raft. Some run of each must be rejected.
MUTANTS = [
    "votes_before_durable",
    "acknowledges_before_durable",
    "counts_itself_before_durable",
    "forgets_its_vote",
    "grants_to_shorter_logs",
    "skips_log_matching",
]

# Whether a check has ended as it must, and its line.
Result = tuple[bool, str]


def explore(tla: str, module: Path, *flags: str) -> dict[str, Any]:
    done = subprocess.run([tla, str(module), "--json", *UNLIMITED, *flags], capture_output=True, text=True, check=False)
    try:
        result: dict[str, Any] = json.loads(done.stdout)
    except ValueError:
        sys.exit(f"the checker has no verdict on {module.name}:\n{done.stdout}{done.stderr}")
    return result


def check_model(tla: str, model: str) -> Iterator[Result]:
    module, config = SPEC / ("Commit.tla" if model == "Commit" else "RaftModel.tla"), ["--config", f"{SPEC / model}.cfg"]
    began = time.monotonic()
    result = explore(tla, module, *config)
    states = result.get("stats", {}).get("states_explored", 0)
    yield result["status"] == "ok", f"{model}: {result['status']}, {states:,} states, {time.monotonic() - began:.0f} s"
    for rule in MODELS[model]:
        result = explore(tla, module, *config, "--constant", f'Without="{rule}"')
        if result["status"] == "invariant_violation":
            yield True, f"  without {rule}: {result['invariant_name']} fails after {len(result['trace']) - 1} steps"
        else:
            yield False, f"  without {rule}: {result['status']}"


def validate(tla: str, quorate: str, *flags: str) -> tuple[int, str | None]:
    """The number of events of one run, and why it is rejected, if it is."""
    run = subprocess.run([quorate, "lab", "tla", *flags], stdout=subprocess.PIPE, text=True, check=True).stdout
    definitions = dict(line.split(" == ", 1) for line in run.splitlines() if " == " in line)
    events = int(definitions["Events"])
    with tempfile.TemporaryDirectory() as folder:
        for name in ["Raft.tla", "RaftTrace.tla", "RaftTrace.cfg"]:
            shutil.copy(SPEC / name, folder)
        Path(folder, "RaftRun.tla").write_text(run)
        result = explore(tla, Path(folder, "RaftTrace.tla"))
    if result["status"] == "ok" and result["stats"]["states_explored"] == events + 1:
        return events, None
    if result["status"] == "invariant_violation":
        return events, f"{result['invariant_name']} fails"
    if result["status"] != "deadlock":
        sys.exit(f"the checker has no verdict on the run of {' '.join(flags)}: {json.dumps(result)[:2000]}")
    position = result["trace"][-1]["state"]["position"]
    return events, f"event {position} is no step: {definitions[f'Event{position}']}"


def check_runs(tla: str, quorate: str, runs: int) -> Iterator[Result]:
    verdicts = [validate(tla, quorate, "--seed", str(seed)) for seed in range(runs)]
    yield from ((False, f"seed {seed}: {why}") for seed, (_, why) in enumerate(verdicts) if why)
    accepted = [events for events, why in verdicts if why is None]
    yield len(accepted) == runs, f"{len(accepted)} of {runs} runs are accepted, with {sum(accepted):,} events"


def check_mutant(tla: str, quorate: str, mutant: str, runs: int) -> Result:
    for seed in range(runs):
        _, why = validate(tla, quorate, "--seed", str(seed), "--mutant", mutant)
        if why:
            return True, f"{mutant}: seed {seed} is rejected: {why}"
    return False, f"{mutant}: all {runs} runs are accepted"


def results(arguments: argparse.Namespace) -> Iterator[Result]:
    parts = arguments.parts or [*MODELS, "runs", "mutants"]
    for part in parts:
        if part == "runs":
            yield from check_runs(arguments.tla, arguments.quorate, arguments.runs)
        elif part == "mutants":
            yield from (check_mutant(arguments.tla, arguments.quorate, mutant, arguments.runs) for mutant in MUTANTS)
        else:
            yield from check_model(arguments.tla, part)


def main() -> int:
    known = [*MODELS, "runs", "mutants"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"some of {', '.join(known)} (default: all)")
    parser.add_argument("--tla", default="tla", help="the program of `cargo install tla-checker` (default: tla)")
    parser.add_argument("--quorate", default="quorate", help="a binary with the lab (default: quorate)")
    parser.add_argument("--runs", type=int, default=100, help="how many seeds to validate (default: 100)")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(known):
        parser.error(f"there is no part {', '.join(sorted(unknown))}; there are {', '.join(known)}")
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    needs_runs = not arguments.parts or {"runs", "mutants"} & set(arguments.parts)
    for flag in ["tla", "quorate"] if needs_runs else ["tla"]:
        if not shutil.which(getattr(arguments, flag)):
            parser.error(f"there is no program {getattr(arguments, flag)}; name it with --{flag}")
    failures = 0
    for is_right, line in results(arguments):
        print(line if is_right else f"WRONG {line}", flush=True)
        failures += not is_right
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
