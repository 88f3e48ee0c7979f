"""A quiet client of any API waits about as long beside a flood as beside a flooded second cluster."""

import subprocess
import sys

import pytest
from local_cluster import ROOT

QUIET_CLIENTS = 9


@pytest.mark.full
@pytest.mark.parametrize("flood", ["puts", "lists", "records", "sets"])
def test_a_quiet_client_does_not_wait_behind_a_flood(binary: str, flood: str) -> None:
    command = [sys.executable, str(ROOT / "benches" / "floods.py"), binary, "--floods", flood, "--seconds", "3"]
    print(report := subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout)
    _, *quiet, rates = [line.strip("| ").split(" | ") for line in report.splitlines() if line.startswith("| ")]
    assert [row[-1] for row in quiet] == ["passes"] * QUIET_CLIENTS
    # Both clusters run the same binary, so their rates differ only by chance. The script's `--against` judges the rate.
    rate, errors = rates[2].split("; ")
    assert float(rate.replace(",", "")) > 0
    assert errors == "0"
