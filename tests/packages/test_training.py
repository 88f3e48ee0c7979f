"""The training of a release runs all its loads, and its nodes end in order."""

import subprocess
import sys

import pytest
from local_cluster import ROOT


@pytest.mark.full
def test_the_training_runs_on_the_binary_under_test(binary):
    subprocess.run([sys.executable, ROOT / "benches" / "training.py", binary, "--seconds", "0.5"], check=True)
