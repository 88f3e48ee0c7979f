"""Profile-guided optimisation: builds a program that counts which code runs, trains it, and builds it again with those counts.

LLVM calls the counts a profile. Here that word is kept for Cargo's profiles. Both builds have the profile `dist`.

The compiler finds a function's counts by its symbol, and ignores counts that fit no function. A symbol has a hash of its crate's
profile and features, but not of the compiler's flags. So a busy crate may differ only in flags, and `build` checks the result.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from licences import ROOT, output

# Code is counted before the optimisation across crates, so the first build can skip that step, which uses only one core.
WITHOUT_LTO = ("-Clto=off", "-Clinker-plugin-lto=no", "-Cembed-bitcode=no")
# Without that step, LLVM clones functions for constant arguments before it adds the counters. The second build has no such clones.
WITHOUT_CLONES = "-Cllvm-args=-funcspec-max-iters=0"
# LLVM's usual threshold inlines the hot calls into functions so large that they take several times as long to compile.
LESS_INLINING = "-Cllvm-args=-hot-callsite-threshold=400"
# A function is busy if a part of it has run so often. Starting and stopping alone makes few functions busy.
BUSY_COUNT = 1000
# The share of all counts that may belong to functions whose code differs between the two builds.
DISCARDED_SHARE_MAX = 0.1
DISCARDED = re.compile(r"\(hash mismatch\).* up to (\d+) count discarded")
# The compiler gives each function a section, whose name says if the counts have made it hot or cold.
SECTION = re.compile(r"\.text\.(hot\.|unlikely\.)?(_[\w$.]*[A-Za-z_]\w*)")


class GuidanceError(Exception):
    """The counts are missing, or the compiler has not used them."""


@dataclass(frozen=True)
class Program:
    """A binary with the name of its package. `home` is the target folder of both builds."""

    name: str
    home: Path
    # The crates that the training must keep busy, as their names stand in symbols.
    busy_crates: Sequence[str]
    flags: Sequence[str] = ()
    # Cargo's arguments for the first build only. They may leave out crates that the training does not run.
    counted_features: Sequence[str] = ()
    workspace: Path = ROOT


def llvm_version() -> str:
    """The major version of rustc's LLVM. The format of the counts changes with it."""
    return output("rustc", "-vV").partition("LLVM version: ")[2].partition(".")[0]


def find_profdata() -> str | None:
    """An llvm-profdata of rustc's LLVM version: the one in `LLVM_PROFDATA` if that is set, or else rustup's, or one on PATH."""
    version = llvm_version()
    rustups = Path(output("rustc", "--print=target-libdir").strip()).with_name("bin") / "llvm-profdata"
    named = os.environ.get("LLVM_PROFDATA")
    for name in [named] if named else [str(rustups), f"llvm-profdata-{version}", "llvm-profdata"]:
        if program := shutil.which(name):
            said = subprocess.run([program, "merge", "--version"], capture_output=True, text=True, check=False).stdout
            if f"LLVM version {version}." in said:
                return os.path.abspath(program)
    if named:
        raise GuidanceError(f"LLVM_PROFDATA is {named}, which is no llvm-profdata of LLVM {version}")
    return None


def how_to_get_profdata() -> str:
    return (f"there is no llvm-profdata of LLVM {llvm_version()}; run `rustup component add llvm-tools`, "
            "or install conda-forge's llvm-tools and set LLVM_PROFDATA")


def count(program: Program, profdata: str, train: Callable[[Path], None], sources: Sequence[Path] = ()) -> Path:
    """Builds the program with counters, gives it to `train`, and returns the file of the counts.

    A process writes its counts when it exits, so `train` must not kill one. Earlier counts are kept, unless the program or one of
    the training's `sources` is newer. The counts of a training that fails are left in another file, which the error names.
    """
    raw, counts = program.home / "raw", program.home / "counts.profdata"
    counter, _ = compile_with(program, [f"-Cprofile-generate={raw}", *WITHOUT_LTO, WITHOUT_CLONES], features=program.counted_features)
    if counts.exists() and all(path.stat().st_mtime < counts.stat().st_mtime for path in (counter, *sources)):
        return counts
    shutil.rmtree(raw, ignore_errors=True)
    # This variable would send the counts elsewhere.
    os.environ.pop("LLVM_PROFILE_FILE", None)
    # Incomplete counts keep this name, so that the next call trains again.
    draft = program.home / "incomplete.profdata"
    draft.unlink(missing_ok=True)
    try:
        train(counter)
    except subprocess.CalledProcessError as error:
        merge(profdata, raw, draft)
        raise GuidanceError(f"the training ended with status {error.returncode}; its counts are in {draft}") from error
    merge(profdata, raw, draft)
    read_counts(program, profdata, draft)
    shutil.rmtree(raw)
    return draft.replace(counts)


def merge(profdata: str, raw: Path, counts: Path) -> None:
    if not any(raw.glob("*.profraw")):
        raise GuidanceError(f"the training wrote no counts into {raw}; a process that is killed writes none")
    output(profdata, "merge", "-o", counts, raw)


def build(program: Program, profdata: str, counts: Path) -> Path:
    """Builds the program with these counts, and returns its path.

    Raises `GuidanceError` unless the counts have taken effect. The binary is correct even then, so it stays, and the error names it.
    """
    total, busy = read_counts(program, profdata, counts)
    link_map = program.home / "link.map"
    last_flags = [LESS_INLINING, "-Clink-arg=-Xlinker", f"-Clink-arg=-Map={link_map}"]
    binary, discarded = compile_with(program, [f"-Cprofile-use={counts}"], last_flags)
    if discarded > DISCARDED_SHARE_MAX * total:
        raise GuidanceError(f"{discarded / total:.0%} of {counts} fit no function of {binary}; they come from other code")
    with link_map.open(errors="replace") as lines:
        kinds = {found[2]: found[1] for found in map(SECTION.search, lines) if found}
    hot = sum(kind == "hot." for kind in kinds.values())
    if not hot:
        raise GuidanceError(f"the compiler has not used {counts} for {binary}: {link_map} has no hot function")
    linked = [symbol for symbol in busy if symbol in kinds and kinds[symbol] != "unlikely."]
    if unused := crates_without(program, linked):
        raise GuidanceError(f"the symbols in {counts} are not those of {binary}, in: {unused}")
    print(f"{program.name}: {len(busy):,} functions were busy in the training, and {hot:,} are compiled as hot; "
          f"{discarded / total:.2%} of the counts fit no function", file=sys.stderr)
    return binary


def read_counts(program: Program, profdata: str, counts: Path) -> tuple[int, list[str]]:
    """The sum of all counts, and the symbols of the busy functions. Each of the program's `busy_crates` must have one."""
    shown = output(profdata, "show", "--detailed-summary", "--topn=1000000", counts)
    # The name of a function that is private to its crate begins with the crate's object file.
    functions = re.findall(r"(?m)^ +(?:\S+;)?(\S+), max count = (\d+)$", shown)
    busy = [symbol for symbol, highest in functions if int(highest) >= BUSY_COUNT]
    if idle := crates_without(program, busy):
        raise GuidanceError(f"these crates have hardly run for {counts}, so they would be compiled as cold: {idle}")
    return int(shown.partition("Total count: ")[2].split()[0]), busy


def crates_without(program: Program, symbols: Sequence[str]) -> str:
    return ", ".join(crate for crate in program.busy_crates if not any(crate in symbol for symbol in symbols))


def compile_with(program: Program, flags: Sequence[str], last_flags: Sequence[str] = (), features: Sequence[str] = ()) -> tuple[Path, int]:
    """Returns the binary, and the sum of the counts that the compiler has discarded. Only the last crate gets `last_flags`."""
    encoded = os.environ.get("CARGO_ENCODED_RUSTFLAGS")
    given = encoded.split("\x1f") if encoded else os.environ.get("RUSTFLAGS", "").split()
    environment = os.environ | {"CARGO_ENCODED_RUSTFLAGS": "\x1f".join([*given, *program.flags, *flags])}
    # With --target, the flags do not reach build scripts and macros, so both builds share those.
    command = ["cargo", "rustc", "--locked", "--profile=dist", f"--package={program.name}", f"--bin={program.name}"]
    command += [f"--target={output('rustc', '--print=host-tuple').strip()}", f"--target-dir={program.home}"]
    command += [*features, "--message-format=json", "--", *last_flags]
    done = subprocess.run(command, cwd=program.workspace, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    messages = [json.loads(line) for line in done.stdout.splitlines()]
    said = "".join(it["message"]["rendered"] for it in messages if it["reason"] == "compiler-message")
    print(said, end="", file=sys.stderr)
    done.check_returncode()
    return next(Path(it["executable"]) for it in messages if it.get("executable")), sum(map(int, DISCARDED.findall(said)))
