#!/usr/bin/env python3
"""Builds released versions from this repository's history, for the tests of upgrades, and prints the path of each binary.

A release is built once, without optimisation and without the lab. Only its binary stays in the tests' cache.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from local_cluster import CACHE, ROOT, stop_when_terminated


@dataclass(frozen=True)
class Release:
    commit: str
    # The highest feature level that the release knows.
    level: int

    @property
    def name(self) -> str:
        return self.commit[:8]


class BuildError(Exception):
    """A release could not be built."""


# The newest release comes first.
RELEASES = (
    Release("111b3a5dc8e7807d644e98d4b167dfafcbc0942c", 20),
    Release("20f124966837fe13fd6e863d8df9853cd9d666b0", 14),
    Release("977c11a460d7079216bb5b4b8f518bca38f1318f", 6),
    Release("775201bff102b0e06f12264a61b24219f117d010", 0),
)
LAST = RELEASES[0]

# This replaces a release's own profiles. The optimised libraries are small, and hash each password or each stored byte.
PROFILE = """
[profile.dev]
debug = false
debug-assertions = false
overflow-checks = false
incremental = false
codegen-units = 1
strip = true

[profile.dev.package]
bcrypt.opt-level = 2
blowfish.opt-level = 2
crc32c.opt-level = 2
xxhash-rust.opt-level = 2
"""
PROFILE_TABLE = re.compile(r"^\[profile\..*\n(?:(?!\[).*\n)*", re.MULTILINE)


def newest_below(level: int) -> Release:
    """The newest release that does not know this feature level."""
    for release in RELEASES:
        if release.level < level:
            return release
    raise ValueError(f"no release is below feature level {level}")


def binary_of(release: Release, repository: Path = ROOT, cache: Path = CACHE) -> Path:
    """The release's binary in the cache. If it is missing, this builds it, or waits for the process that is building it."""
    home = cache / "releases" / release.name
    binary, work = home / "quorate", home / "build"
    home.mkdir(parents=True, exist_ok=True)
    with open(home / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # A build that was killed has left its folder.
        shutil.rmtree(work, ignore_errors=True)
        if not binary.exists():
            try:
                unpack(release, repository, work)
                built = build(release, work, lock.fileno())
                with built.open("rb") as file:
                    os.fsync(file.fileno())
                built.rename(binary)
            finally:
                shutil.rmtree(work, ignore_errors=True)
    return binary


def unpack(release: Release, repository: Path, work: Path) -> None:
    archive = subprocess.run(["git", "archive", release.commit], cwd=repository, capture_output=True, check=False)
    if archive.returncode != 0:
        raise BuildError(
            f"the history of {repository} lacks the release {release.name} ({archive.stderr.decode().strip()}); "
            "use a clone with the whole history, or run `git fetch --unshallow`"
        )
    work.mkdir()
    subprocess.run(["tar", "-x", "-C", work], input=archive.stdout, check=True)
    manifest = work / "Cargo.toml"
    manifest.write_text(PROFILE_TABLE.sub("", manifest.read_text()) + PROFILE)


def build(release: Release, work: Path, lock: int) -> Path:
    print(f"building the release {release.name}, which takes some minutes", file=sys.stderr, flush=True)
    # These variables would override the profile, or move the binary.
    overrides = ("CARGO_PROFILE_", "CARGO_INCREMENTAL", "CARGO_BUILD_TARGET", "CARGO_TARGET_DIR", "RUSTFLAGS")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(overrides)}
    environment["QUORATE_COMMIT"] = release.commit
    command = ["cargo", "build", "--locked", "--package=quorate", "--bin=quorate", "--no-default-features", "--target-dir=target"]
    # The compilers inherit the lock. If this process is killed, the next caller waits for them before it deletes their folder.
    done = subprocess.run(command, cwd=work, env=environment, stdin=subprocess.DEVNULL, pass_fds=[lock], check=False)
    if done.returncode != 0:
        raise BuildError(f"Cargo could not build the release {release.name}; its output says why")
    return work / "target" / "debug" / "quorate"


def main() -> None:
    names = {"last": [LAST], "all": list(RELEASES)} | {release.name: [release] for release in RELEASES}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", choices=names)
    chosen = names[parser.parse_args().release]
    stop_when_terminated()
    try:
        for release in chosen:
            print(binary_of(release), flush=True)
    except BuildError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
