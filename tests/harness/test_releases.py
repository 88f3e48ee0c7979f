"""Releases are built once from the history, and no test of an upgrade skips. A script stands in for Cargo."""

import os
import shutil
import subprocess
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor

import pytest
from local_cluster import ROOT
from releases import LAST, RELEASES, BuildError, binary_of, newest_below

CARGO = """#!/bin/sh
echo "$QUORATE_COMMIT" >>"$CALLS"
mkdir -p target/debug
cp Cargo.toml target/debug/quorate
exit "${STATUS:-0}"
"""


@pytest.fixture
def calls(tmp_path, monkeypatch):
    """The file with the commit of each build. The "binary" of a build is its manifest."""
    (tmp_path / "cargo").write_text(CARGO)
    (tmp_path / "cargo").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("CALLS", str(tmp_path / "calls"))
    return tmp_path / "calls"


def test_two_callers_share_one_unoptimised_build_and_only_the_binary_stays(tmp_path, calls):
    with ThreadPoolExecutor(2) as pool:
        (binary,) = set(pool.map(lambda _: binary_of(LAST, cache=tmp_path), range(2)))
    assert calls.read_text().split() == [LAST.commit]
    assert sorted(it.name for it in binary.parent.iterdir()) == ["lock", "quorate"]
    profiles = tomllib.loads(binary.read_text())["profile"]
    assert list(profiles) == ["dev"] and "tokio" not in profiles["dev"]["package"]


def test_a_build_that_failed_or_was_killed_is_begun_again(tmp_path, calls, monkeypatch):
    monkeypatch.setenv("STATUS", "1")
    with pytest.raises(BuildError, match="could not build"):
        binary_of(RELEASES[-1], cache=tmp_path)
    (home,) = (tmp_path / "releases").iterdir()
    assert [it.name for it in home.iterdir()] == ["lock"]
    (home / "build" / "target").mkdir(parents=True)
    monkeypatch.delenv("STATUS")
    assert binary_of(RELEASES[-1], cache=tmp_path).exists() and len(calls.read_text().split()) == 2


def test_a_history_without_the_release_is_named(tmp_path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    with pytest.raises(BuildError, match=f"lacks the release {LAST.name}.*git fetch --unshallow"):
        binary_of(LAST, repository=tmp_path, cache=tmp_path)


def test_a_level_chooses_the_newest_release_that_does_not_know_it():
    assert [newest_below(level).level for level in (1, 6, 7, 14, 15, 20, 21)] == [0, 0, 6, 6, 14, 14, 20]


def test_the_last_release_knows_the_level_of_the_table():
    assert f"feature level {LAST.level}," in subprocess.check_output([binary_of(LAST), "--version"], text=True)


CASES = """
import pytest
from releases import LAST

@pytest.fixture
def disk(): pytest.skip("the disk is small")

def test_PASSED_last(last_release, release_below): assert release_below(LAST.level + 1) == last_release
def test_FAILED_older_in_the_first_tier(release_below): release_below(LAST.level)
@pytest.mark.full
def test_PASSED_older_in_full(release_below): assert open(release_below(LAST.level)).read() == "older"
def test_FAILED_skips_with_a_release(last_release): pytest.skip("it is too new")
def test_FAILED_skips_with_a_late_release(request): request.getfixturevalue("last_release"), pytest.skip("it is too new")
def test_FAILED_skips_without_a_release(): pytest.skip("there is no earlier release")
@pytest.mark.skipif(True, reason="EARLIER_QUORATE is not set")
def test_ERROR_is_marked_to_skip(): pass
def test_SKIPPED_for_the_machine(last_release, disk): pass
def test_SKIPPED_without_an_upgrade(): pytest.skip("there is no IPv6")
"""


def run_cases(folder, *flags, earlier=sys.executable):
    (folder / "test_cases.py").write_text(CASES)
    shutil.copy(ROOT / "pytest.ini", folder)
    older = folder / "quorate-tests" / "releases" / RELEASES[1].name
    older.mkdir(parents=True)
    (older / "quorate").write_text("older")
    paths = os.pathsep.join(str(ROOT / it) for it in ("tools", "tests/harness"))
    environment = os.environ | {"PYTHONPATH": paths, "XDG_CACHE_HOME": str(folder), "EARLIER_QUORATE": earlier}
    command = [sys.executable, "-m", "pytest", "-v", "-p", "release_fixtures", "test_cases.py", *flags]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_skips_and_older_releases_in_the_first_tier_fail(tmp_path):
    lines = [line.split() for line in run_cases(tmp_path).stdout.splitlines() if line.startswith("test_cases.py::")]
    assert len(lines) == CASES.count("def test_")
    assert [(name, outcome) for name, outcome, *_ in lines if f"test_{outcome}_" not in name] == []


@pytest.mark.parametrize("case", ["skips_with_a_release", "is_marked_to_skip"])
def test_one_skip_fails_the_run(tmp_path, case):
    done = run_cases(tmp_path, "-k", case)
    assert done.returncode == 1 and "may not skip" in done.stdout


def test_a_wrong_path_in_the_variable_fails_the_run(tmp_path):
    done = run_cases(tmp_path, "-k", "PASSED_last", earlier="missing")
    assert done.returncode == 1 and "missing, which is not a program" in done.stdout
