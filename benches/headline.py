#!/usr/bin/env python3
"""Measures the headline figures with the binary that is shipped, and writes them into the docs: benches/headline.py BINARY

BINARY is target/dist/quorate, as tools/release.py builds it. Another build changes no page, unless --profile names it.
Each part is saved when it ends, and a part that fails keeps its finished rounds. Without BINARY, the pages are written from the saved results.
No other program should run meanwhile. benches/README.md has examples, and lists the programs that are needed.
"""

import argparse
import hashlib
import json
import multiprocessing
import os
import platform
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tools"))
from headline_pages import SHIPPED, Results, report, write_pages
from headline_parts import DIRECTORY, PARTS, install
from local_cluster import ROOT, STOP_WITHIN_S, TARGET, stop_when_terminated
from measuring import stolen_s

UNTRAINED, UNKNOWN = "dist, untrained", "unknown"


def setting(args: argparse.Namespace) -> dict[str, Any]:
    """What all parts of one set of results must have in common."""
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    with open(args.binary, "rb") as binary:
        digest = hashlib.file_digest(binary, "sha256").hexdigest()
    return {
        "binary": digest,
        "version": subprocess.check_output([args.binary, "--version"], text=True).strip(),
        "cpu": model[1] if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        "brief": args.brief,
    }


def profile_of(binary: Path, digest: str) -> str:
    """How a binary was built. tools/release.py leaves the checksum of a trained binary beside it."""
    trained = binary.with_name("trained.sha256")
    if trained.exists() and digest in trained.read_text():
        return SHIPPED
    return {"dist": UNTRAINED, "release": "release"}.get(binary.parent.name, UNKNOWN)


def commit_of(version: str) -> str | None:
    found = re.search(r"commit ([0-9a-f]{7,})\b", version)
    return found[1] if found else None


def check_cargo_up(args: argparse.Namespace) -> None:
    """Exits unless the binary of `cargo up` is there, and is of the same commit."""
    if not shutil.which(args.cargo_up):
        sys.exit(f"{args.cargo_up} cannot be run; `cargo up --help` builds it")
    ours, its = (commit_of(subprocess.check_output([it, "--version"], text=True)) for it in (args.binary, args.cargo_up))
    if ours != its:
        sys.exit(f"{args.cargo_up} is of the commit {its}, not {ours}; `cargo up --help` builds it again")


def load(path: Path) -> Results:
    try:
        return json.loads(path.read_text())
    except (OSError, ValueError) as error:
        sys.exit(f"the results in {path} cannot be read: {error}")


def save(results: Results, path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".new")
    # A figure's rounds stand on one line.
    draft.write_text(re.sub(r'\[[^]["]*\]', lambda rounds: " ".join(rounds[0].split()), json.dumps(results, indent=1)) + "\n")
    draft.replace(path)


def results_to_extend(args: argparse.Namespace) -> Results:
    """The saved results if they have this run's setting, or else empty results. Only a run of all parts may replace other results."""
    now = setting(args)
    if args.results.exists():
        saved = load(args.results)
        differing = [name for name in now if now[name] != saved["setting"][name]]
        if not differing:
            return saved
        if args.parts:
            sys.exit(f"{args.results} differs from this run in: {', '.join(differing)}. Measure all parts, or name other --results.")
    return {"setting": now, "commit": commit_of(now["version"]), "profile": profile_of(Path(args.binary), now["binary"]), "parts": {}}


def measure_part(name: str, peers: dict[str, str], args: argparse.Namespace) -> None:
    """Adds one part to the saved results. It needs a process of its own, because the benchmarks change the environment."""
    part = PARTS[name]
    sizes = part.sizes | (part.brief if args.brief else {})
    os.sync()
    stolen = stolen_s()
    figures: dict[str, dict[str, list[float | None]]] = {}
    is_complete = False
    try:
        for system, figure, value in part.measure(argparse.Namespace(binary=args.binary, cargo_up=args.cargo_up, **sizes)):
            figures.setdefault(figure, {}).setdefault(system, []).append(value and round(value, 4))
        is_complete = True
    finally:
        results = load(args.results)
        # The rounds of a part that has failed never replace earlier results.
        if is_complete or (figures and name not in results["parts"]):
            host = {"date": time.strftime("%Y-%m-%d"), "stolen_s": round(stolen_s() - stolen, 2)}
            results["parts"][name] = {**host, "is_complete": is_complete, "peers": peers, "sizes": sizes, "figures": figures}
            save(results, args.results)
    shutil.rmtree(DIRECTORY, ignore_errors=True)


def install_peers(names: list[str]) -> dict[str, dict[str, str]]:
    """The versions of each part's peers. A part is left out if one of its peers cannot be installed."""
    installed = {}
    for name in names:
        try:
            installed[name] = {peer: install(peer) for peer in PARTS[name].peers}
        except (OSError, subprocess.CalledProcessError, SystemExit) as error:
            print(f"{name}: a peer cannot be installed: {error}", file=sys.stderr)
    return installed


def measure(names: list[str], args: argparse.Namespace) -> list[str]:
    """Measures these parts, and returns those that failed or did not end in time."""
    installed, failed = install_peers(names), list(names)
    stop_when_terminated()
    deadline = time.monotonic() + 60 * args.minutes - STOP_WITHIN_S
    for name, peers in installed.items():
        began = time.monotonic()
        if began >= deadline:
            print(f"{name}: no time is left; see --minutes", file=sys.stderr)
            continue
        process = multiprocessing.get_context("fork").Process(target=measure_part, args=(name, peers, args), name=name)
        process.start()
        try:
            # A part that hangs must leave time for the others.
            process.join(min(deadline - began, 60 * args.minutes / 2))
            outcome = {0: "measured", None: "out of time"}.get(process.exitcode, "failed")
        except KeyboardInterrupt:
            # The part has the same signal, and is stopping its servers.
            process.join(STOP_WITHIN_S)
            raise
        finally:
            process.terminate()
            process.join()
        print(f"{name}: {outcome} after {time.monotonic() - began:.0f} s", file=sys.stderr)
        if process.exitcode == 0:
            failed.remove(name)
    return failed


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", type=os.path.abspath, help="target/dist/quorate [default: measure nothing]")
    parser.add_argument("--cargo-up", type=os.path.abspath, default=str(TARGET / "release" / "quorate"), metavar="BINARY",
                        help="the binary of `cargo up`, for the part cargo-up [default: target/release/quorate]")
    parser.add_argument("--parts", nargs="+", choices=PARTS, metavar="PART", help=f"measure only these of: {' '.join(PARTS)}")
    parser.add_argument("--no-docs", action="store_true", help="print the tables, and change no page")
    parser.add_argument("--brief", action="store_true", help="try the parts with tiny sizes, and change no page")
    parser.add_argument("--install", action="store_true", help="only install the peers")
    parser.add_argument("--results", type=Path, help="[default: target/headline.json, or target/headline-brief.json]")
    parser.add_argument("--minutes", type=float, default=30, help="the time limit after the installation; a part gets half [default: 30]")
    parser.add_argument("--commit", help="the binary's commit [default: the one in its version]")
    parser.add_argument("--profile", choices=[SHIPPED, UNTRAINED, "release"], help="how the binary was built [default: as its folder shows]")
    args = parser.parse_args()
    args.results = args.results or TARGET / ("headline-brief.json" if args.brief else "headline.json")
    if args.binary and not shutil.which(args.binary):
        parser.error(f"{args.binary} cannot be run; `python3 tools/release.py --binary-only` makes it")
    if args.parts and not (args.binary or args.install):
        parser.error("--parts needs a binary")
    return args


def main() -> None:
    args = arguments()
    names = [name for name in PARTS if name in (args.parts or PARTS)]
    if args.install:
        sys.exit(len(install_peers(names)) < len(names))
    # The caller's variables would change the nodes' settings.
    for variable in [name for name in os.environ if name.startswith(("QUORATE_", "ETCD_")) or name == "RESHARD"]:
        del os.environ[variable]
    results = results_to_extend(args) if args.binary else load(args.results)
    results.update(commit=args.commit or results["commit"], profile=args.profile or results["profile"])
    writes_docs = not (args.no_docs or results["setting"]["brief"])
    if writes_docs and not results["commit"]:
        sys.exit("the binary's version has no commit; name it with --commit, or use --no-docs")
    if writes_docs and args.binary and results["profile"] != SHIPPED and not args.profile:
        sys.exit(f"the pages are for the binary of `python3 tools/release.py --binary-only`, and this build is: {results['profile']}. "
                 "Use --no-docs, or name its profile for the pages with --profile.")
    if args.binary and "cargo-up" in names:
        check_cargo_up(args)
    save(results, args.results)
    failed = measure(names, args) if args.binary else []
    results = load(args.results)
    print(report(results))
    if writes_docs and results["parts"]:
        write_pages(results, ROOT)
        save(results, ROOT / "benches" / "headline.json")
    if failed:
        sys.exit(f"some parts did not end; repeat them with --parts {' '.join(failed)}")


if __name__ == "__main__":
    main()
