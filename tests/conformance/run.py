#!/usr/bin/env python3
"""Asks Quorate and etcd the same by raw requests, and compares what they answer, field by field.

    tests/conformance/run.py target/release/quorate                      every case, against etcd's recorded answers
    tests/conformance/run.py target/release/quorate --case watch --show  those whose names begin so, and what was said
    tests/conformance/run.py target/release/quorate --live               against a running etcd; needs Go
    tests/conformance/run.py target/release/quorate --record             the same, and write its answers and the page
    tests/conformance/run.py --list                                      the names of the cases

`--live` also checks the recordings and the page docs/internals/etcd-conformance.md. benches/etcd/go.mod names etcd's version.

No case says what is right: etcd does. Both are clusters of three nodes. What may differ from run to run (ids, terms,
measurements) is replaced before the comparison, as `transcript` tells; where Quorate is known to differ, `differences`
has the lines and the reason. The requests are those of a client without opinions, so that what a polite client would
never send is asked as well.

Some cases start programs of their own (`programs`): nodes with the flags, files and certificates that people have,
clusters that lose their majority, and command lines of etcdctl. There, Quorate runs under the names `etcd` and `etcdctl`.
"""

import argparse
import contextlib
import difflib
import importlib
import json
import os
import sys
import tempfile
import time
import traceback
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parents[1] / "tools"), str(HERE.parent / "harness")]
import recordings
from compared_clusters import QuorateCluster
from local_cluster import ROOT, ClusterError, python_with, stop_when_terminated
from programs import ReferenceEtcd

PAGE = ROOT / "docs" / "internals" / "etcd-conformance.md"
PACKAGES = ("grpcio==1.85.1", "grpcio-tools==1.85.1")
NODES = 3


def in_environment():
    """Goes on in an interpreter that has gRPC."""
    if "QUORATE_CONFORMANCE" not in os.environ:
        python = str(python_with("conformance", *PACKAGES))
        os.execve(python, [python, *sys.argv], os.environ | {"QUORATE_CONFORMANCE": "1"})


def cases():
    """Every case by its name, file by file."""
    import catalogue
    for file in sorted((HERE / "cases").glob("*.py")):
        importlib.import_module(f"cases.{file.stem}")
    return catalogue.CASES


class Outcome:
    """What one case left on one server."""

    def __init__(self, server, case, methods):
        from coverage import Coverage
        from session import Session
        from transcript import Transcript
        base = server.clear()
        self.coverage = Coverage(methods.values())
        self.transcript = Transcript(server, base, self.coverage)
        session = Session(server, self.transcript, base)
        try:
            case(session)
        except Exception:  # noqa: BLE001 - the transcript reports it, and the case fails
            self.transcript.note("the case itself failed:")
            self.transcript.lines += traceback.format_exc().splitlines()
        finally:
            session.close()
        # As a recording has them.
        self.lines = [line for text in self.transcript.lines for line in text.split("\n")]


def on_all(servers, case, methods):
    """The outcome of a case on each server. All are asked at the same time."""
    with ThreadPoolExecutor() as threads:
        return list(threads.map(lambda server: Outcome(server, case, methods), servers))


def judge(name, ours, theirs, known):
    """Nothing if a case is as it should be, else what is wrong."""
    broken = [line for line in ours + theirs if line.startswith("# the case itself failed")]
    lines = list(difflib.unified_diff(theirs, ours, "etcd", "Quorate", lineterm="", n=3))
    changes = lines[2:]
    etcd = tuple(line[1:] for line in changes if line.startswith("-"))
    quorate = tuple(line[1:] for line in changes if line.startswith("+"))
    expected = known.get(name)
    if broken or (expected is None and lines):
        return "\n".join(lines)
    if expected is None:
        return None
    if not lines:
        return "it no longer differs: take it out of differences.py"
    if (etcd, quorate) != (tuple(expected.etcd), tuple(expected.quorate)):
        return "it differs otherwise than differences.py says:\n" + "\n".join(lines)
    return None


def ask(servers, chosen, methods, known, recorded, args):
    """Runs the cases. Returns what is wrong with those that failed, and the rows that each covered on both.

    `servers` has Quorate, and etcd if it runs. With --record, etcd's answers go into `recorded`.
    """
    failed, ours, theirs = {}, {}, {}

    def attempt(name, case):
        quorate, *live = on_all(servers, case, methods)
        for etcd in live:
            ours[name], theirs[name] = quorate.coverage.rows, etcd.coverage.rows
            if args.record:
                recorded[name] = etcd.lines
        if name not in recorded:
            return [], "it is not recorded yet; run it with --record"
        for etcd in live:
            if drift := list(difflib.unified_diff(recorded[name], etcd.lines, "recorded", "etcd", lineterm="")):
                return etcd.lines, "its recording is out of date; write it again with --record:\n" + "\n".join(drift)
        return recorded[name], judge(name, quorate.lines, recorded[name], known)

    for name, case in chosen.items():
        began = time.monotonic()
        etcd, wrong = attempt(name, case)
        if args.show:
            print("\n".join(etcd))
        verdict = "FAILED" if wrong else "differs" if name in known else "same"
        print(f"{verdict:7} {name}  ({len(etcd)} lines, {time.monotonic() - began:.1f} s)")
        if wrong:
            failed[name] = wrong
    # Last, because a long log is read from its end.
    for name, wrong in failed.items():
        print(f"FAILED  {name}\n    " + wrong.replace("\n", "\n    "))
    return failed, ours, theirs


def check_page(methods, ours, theirs, known, server, write):
    """Whether the page is what this run would write; it is afterwards, if that was asked for."""
    from coverage import document
    with urllib.request.urlopen(f"http://{server.endpoints[0]}/version") as answer:
        version = json.load(answer)["etcdserver"]
    page = document(list(methods.values()), ours, theirs, known, version)
    if write:
        PAGE.write_text(page)
    found = PAGE.read_text() if PAGE.exists() else ""
    drift = list(difflib.unified_diff(found.splitlines(), page.splitlines(), "docs/internals/etcd-conformance.md", "this run", lineterm="", n=0))
    if drift:
        print("docs/internals/etcd-conformance.md is out of date; write it again with --record:\n" + "\n".join(drift[:40]))
    return not drift


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("binary", nargs="?", help="the binary `quorate` whose `up` is asked")
    parser.add_argument("--case", default="", help="only cases whose names begin so; the page is not looked at then")
    parser.add_argument("--without", nargs="+", default=[], metavar="FILE", help="leave out these files of cases, and the page")
    parser.add_argument("--list", action="store_true", help="print the names of the cases")
    parser.add_argument("--show", action="store_true", help="print what was asked and what etcd answered")
    parser.add_argument("--live", action="store_true", help="ask a running etcd too, and check the recordings and the page")
    parser.add_argument("--record", action="store_true", help=f"as --live, but write the recordings and {PAGE.relative_to(ROOT)}")
    args = parser.parse_args()
    in_environment()
    chosen = {name: case for name, case in cases().items() if name.startswith(args.case)}
    chosen = {name: case for name, case in chosen.items() if name.partition(".")[0] not in args.without}
    if args.list:
        print("\n".join(chosen))
        return 0
    if args.binary is None or not chosen:
        parser.error("a binary is needed, and at least one case")
    stop_when_terminated()
    sys.stdout.reconfigure(line_buffering=True)
    from differences import DIFFERENCES
    from grpc_methods import methods as all_methods
    from session import Server
    methods = all_methods()
    recorded, is_live = recordings.read(), args.live or args.record
    with tempfile.TemporaryDirectory(prefix="quorate-conformance-") as temporary, contextlib.ExitStack() as running:
        clusters = {"quorate": QuorateCluster(args.binary, Path(temporary) / "quorate", NODES)}
        if is_live:
            clusters["etcd"] = ReferenceEtcd(Path(temporary) / "etcd", NODES)
        servers = [Server(kind, running.enter_context(cluster), methods) for kind, cluster in clusters.items()]
        failed, *rows = ask(servers, chosen, methods, DIFFERENCES, recorded, args)
        if args.record:
            recordings.write(recorded, cases())
        is_whole = is_live and not args.case and not args.without and not failed
        is_true = not is_whole or check_page(methods, *rows, DIFFERENCES, servers[1], args.record)
    print(f"{len(chosen) - len(failed)} as expected, {len(failed)} failed")
    return 1 if failed or not is_true else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ClusterError as error:
        sys.exit(f"run.py: {error}")
