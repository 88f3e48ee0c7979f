"""The TLA+ specifications: each model holds and fails without each rule, runs are accepted, and those of mutants are not."""

import subprocess
import sys
from pathlib import Path

import pytest
from local_cluster import CACHE

SPEC = Path(__file__).resolve().parents[2] / "spec"
VERSION = "0.24.12"


@pytest.fixture(scope="module")
def tla():
    home = CACHE / f"tla-checker-{VERSION}"
    if not (home / "bin" / "tla").exists():
        subprocess.run(["cargo", "install", "--locked", f"tla-checker@{VERSION}", "--bin", "tla", "--root", home], check=True)
    return home / "bin" / "tla"


@pytest.mark.full
@pytest.mark.parametrize("part", [*sorted({file.stem for file in SPEC.glob("*.cfg")} - {"RaftTrace"}), "runs", "mutants"])
def test_the_check_of_the_specification_passes(binary, tla, part):
    subprocess.run([sys.executable, SPEC / "check.py", "--tla", tla, "--quorate", binary, part], check=True)


@pytest.mark.full
@pytest.mark.parametrize(("module", "model"), [("RaftModel", "RaftElections"), ("Commit", "Commit")])
def test_a_misspelt_rule_is_refused(tla, module, model):
    command = [tla, SPEC / f"{module}.tla", "--config", SPEC / f"{model}.cfg", "--constant", 'Without="no_such_rule"']
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 0 and "ASSUME" in done.stderr
