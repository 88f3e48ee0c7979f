"""The packages of `cargo package`, unpacked outside the checkout."""

import subprocess

import pytest
from local_cluster import ROOT


@pytest.fixture(scope="session")
def crates(tmp_path_factory):
    """The folder of each unpacked crate, by its name."""
    folder = tmp_path_factory.mktemp("crates")
    # Verification compiles each crate with its own features, and the lock files take most of the remaining time.
    quick = ["--no-verify", "--exclude-lockfile", "--allow-dirty", "--quiet"]
    subprocess.run(["cargo", "package", "--workspace", "--locked", *quick, "--target-dir", folder], cwd=ROOT, check=True)
    unpacked = {}
    for package in (folder / "package").glob("*.crate"):
        subprocess.run(["tar", "-xzf", package], cwd=folder, check=True)
        unpacked[package.name.partition(".")[0].rpartition("-")[0]] = folder / package.stem
    assert "quorate" in unpacked
    return unpacked
