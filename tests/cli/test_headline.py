"""benches/headline.py keeps the results of one build, and writes the pages from them."""

import argparse
import hashlib
import json
import math
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from importlib import import_module
from pathlib import Path

import pytest
from wire import Connection, Error, Status

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "benches"))
from headline import measure_part, profile_of
from headline_pages import BLOCK, INCOMPLETE, MAIN, NOT_MEASURED, PAGES, blocks, verdict, wins_and_losses, write_pages
from headline_parts import PARTS
from measuring import ClusterError, Floor

FAILOVER = {"SIGSTOP": {"Quorate": [100, 3000, 4000], "etcd": [1500]}}
RESULTS = {
    "setting": {"binary": "another", "version": "quorate 0.4.0", "cpu": "Some CPU", "cores": 2, "brief": False},
    "commit": "0123abc",
    "profile": "release",
    "parts": {"failover": {"date": "2027-01-01", "peers": {"etcd": "3.7.4"}, "sizes": {"rounds": 3}, "figures": FAILOVER}},
}


def test_the_data_decides_between_win_and_loss():
    assert [verdict(ours, 100, is_rate=True) for ours in (50, 105, 200)] == ["**loss**", "tie", "win"]
    assert [verdict(ours, 100, is_rate=False) for ours in (50, 95, math.inf)] == ["win", "tie", "**loss**"]


def test_failed_operations_are_no_win():
    def table(ours, theirs):
        figures = {"etcd, 100: p99_ms": {"Quorate": [1], "etcd": [2]}, "etcd, 100: errors": {"Quorate": ours, "etcd": theirs}}
        return wins_and_losses({"parts": {"five-nodes": {"peers": {"etcd": "3.7.4"}, "figures": figures}}})

    assert "| win |" in table([0], [0])
    assert "| **loss**: operations of Quorate failed |" in table([0, 0, 7], [0])
    assert "| win; operations of etcd failed |" in table([0], [7])
    assert "| none: operations of both failed |" in table([7], [7])


def test_each_table_stands_once_in_the_pages():
    names = [found[2] for page in PAGES for found in BLOCK.finditer((ROOT / page).read_text())]
    assert sorted(names) == sorted(blocks(RESULTS))


def test_the_pages_keep_no_figure_of_another_build(tmp_path):
    for page in PAGES:
        (tmp_path / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / page, tmp_path / page)
    write_pages(RESULTS, tmp_path)
    assert "| 2.00 | **loss** |" in (tmp_path / "README.md").read_text()
    assert all(text in (tmp_path / MAIN).read_text() for text in ("0123abc", "Some CPU", "| 3,000 | 1,500 |"))
    write_pages(RESULTS | {"parts": {}}, tmp_path)
    assert "| 3,000 | 1,500 |" not in (tmp_path / MAIN).read_text()


def test_the_pages_show_the_saved_results():
    texts = blocks(json.loads((ROOT / "benches" / "headline.json").read_text()))
    for page in PAGES:
        for found in BLOCK.finditer((ROOT / page).read_text()):
            assert found[0] == f"{found[1]}\n{texts[found[2]]}\n\n{found[3]}", "run benches/headline.py --results benches/headline.json"


def test_a_row_without_results_is_left_out():
    assert "SIGSTOP" in blocks(RESULTS)["failover"] and "kill -9" not in blocks(RESULTS)["failover"]
    alone = {"date": "2027-01-01", "peers": {"etcd": "3.7.4"}, "sizes": {}, "figures": {"etcd, 10: p99_ms": {"Quorate": [1]}}}
    assert blocks(RESULTS | {"parts": {"five-nodes": alone}})["floor"] == NOT_MEASURED


def test_a_part_that_fails_keeps_its_rounds_but_replaces_no_results(tmp_path, monkeypatch):
    def fails_late(_):
        yield "Quorate", "SIGKILL", 20
        yield "etcd", "SIGKILL", 900
        yield "Quorate", "SIGSTOP", 700
        raise ClusterError("etcd is gone")

    def after_failure(before):
        args = argparse.Namespace(binary="", cargo_up="", brief=False, results=tmp_path / "results.json")
        args.results.write_text(json.dumps(before))
        with pytest.raises(ClusterError):
            measure_part("failover", {"etcd": "3.7.4"}, args)
        return json.loads(args.results.read_text())

    monkeypatch.setitem(PARTS, "failover", PARTS["failover"]._replace(measure=fails_late))
    monkeypatch.setattr("os.sync", lambda: None)
    assert after_failure(RESULTS) == RESULTS
    texts = blocks(after_failure(RESULTS | {"parts": {}}))
    assert "| 20 | 900 |" in texts["failover"] and INCOMPLETE in texts["failover"] and "etcd" not in texts["wins"]


def test_a_later_row_hides_no_failed_operations():
    cases = {"1, SET, no pipeline": [7], "1, GET, no pipeline": [0]}
    figures = {f"{case}: ops_per_s": {"Quorate": [1], "Valkey": [2]} for case in cases}
    figures |= {f"{case}: errors": {"Quorate": errors} for case, errors in cases.items()}
    part = {"date": "2027-01-01", "peers": {"Valkey": "9.1.0"}, "sizes": {}, "figures": figures}
    assert "7 operations of Quorate failed" in blocks(RESULTS | {"parts": {"redis": part}})["redis"]


def test_only_the_trained_binary_counts_as_the_one_that_is_shipped(tmp_path):
    binary = tmp_path / "dist" / "quorate"
    binary.parent.mkdir()
    trained, other = (hashlib.sha256(content).hexdigest() for content in (b"trained", b"other"))
    binary.with_name("trained.sha256").write_text(f"{trained}  quorate\n")
    assert [profile_of(binary, digest) for digest in (trained, other)] == ["dist", "dist, untrained"]
    for block in "build", "wins":
        assert "not those of the binary that is shipped" in blocks(RESULTS)[block]
        assert "shipped" not in blocks(RESULTS | {"profile": "dist"})[block]


def test_another_build_is_not_measured_for_the_pages(tmp_path):
    saved = tmp_path / "results.json"
    command = [sys.executable, ROOT / "benches" / "headline.py", sys.executable, "--parts", "cargo-up", "--cargo-up", tmp_path / "none"]
    done = subprocess.run([*command, "--commit", "0123abc", "--results", saved], capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "this build is: unknown" in done.stderr and not saved.exists()


def test_kafka_is_warm_when_its_cost_has_stopped_falling_and_it_hardly_compiles():
    is_warm = import_module("beside-kafka").is_warm
    assert is_warm([90, 50, 41, 40, 41, 40], 0.01)
    assert not is_warm([90, 50, 41, 40, 41, 40], 0.2)
    assert not is_warm([90, 50, 45, 40, 41, 36], 0.01)
    assert not is_warm([40, 40, 40], 0.01)


@pytest.mark.full
def test_each_node_of_the_floor_reads_the_last_write_and_keeps_a_connections_order(tmp_path):
    with Floor(tmp_path / "floor") as floor, ExitStack() as stack:
        nodes = [stack.enter_context(closing(Connection(int(it.partition(":")[2]), 180))) for it in floor.endpoints()]
        last = None
        for number, writer in enumerate(nodes):
            value = b"value of node %d" % number
            replies = writer.pipeline([["GET", "key"], ["SET", "key", value], ["PING"], ["GET", "key"], ["EXISTS", "other"]])
            assert replies == [last, Status("OK"), Error("ERR unknown command"), value, 0]
            assert sum(value in (floor.directory / f"n{node}").open("rb").read(4096) for node in range(1, 6)) >= 3
            assert [reader.ask("GET", "key") for reader in nodes] == [value] * 5
            last = value


def test_a_part_is_not_added_to_the_results_of_another_binary(tmp_path):
    saved = tmp_path / "results.json"
    saved.write_text(json.dumps(RESULTS))
    # Any program with --version will do, because nothing is measured.
    command = [sys.executable, ROOT / "benches" / "headline.py", sys.executable, "--parts", "cache", "--no-docs", "--results", saved]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "differs from this run in: binary" in done.stderr
    assert json.loads(saved.read_text()) == RESULTS
