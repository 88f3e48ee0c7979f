"""Keeps Cargo's compiled dependencies in the cache: dependencies.py restore|save WORKSPACE BUILD

BUILD is the folder of one profile, such as target/debug.

Only packages from a registry are saved. Cargo judges our own crates by the times of their files, which mean nothing in another
clone. A cache that cannot be read or written only costs time, so it is never an error.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from local_cluster import CACHE

ARCHIVES_MAX = 2
# A substitute passes its outdated units on to the next archive. From this size on, a build begins afresh instead.
SUBSTITUTE_BYTES_MAX = 2 << 30
REGISTRY_PACKAGE = re.compile(r'name = "(.+)"\nversion = "(.+)"\nsource = "registry')
# Cargo puts this hash into the names of all files of one compilation unit.
UNIT_HASH = re.compile(r"-([0-9a-f]{16})\b")


def substitute(missing: Path) -> Path:
    """The archive that was used last. Cargo reuses those of its units that are still right, and compiles the others."""
    last = max(missing.parent.glob("*.tar"), key=os.path.getmtime, default=None)
    return last if last and last.stat().st_size < SUBSTITUTE_BYTES_MAX else missing


def restore(archive: Path, build: Path) -> None:
    """Unpacks the archive, unless something has been built already."""
    if build.exists() or not archive.exists():
        print(f"nothing to restore into {build}")
        return
    partial = build.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    subprocess.run(["tar", "-xf", archive, "-C", partial], check=True)
    partial.rename(build)
    archive.touch()
    print(f"restored {build}")


def save(archive: Path, build: Path, packages: set[str]) -> None:
    """Writes the archive if it is missing, and deletes those that were used least recently."""
    if archive.exists():
        return
    units = (path.name.rpartition("-") for path in (build / ".fingerprint").iterdir())
    hashes = {unit_hash for package, _, unit_hash in units if package in packages}
    # Fingerprints come last, so a truncated archive marks no incomplete unit as built.
    paths = (path for folder in ("build", "deps", ".fingerprint") for path in (build / folder).iterdir())
    names = "\n".join(str(path.relative_to(build)) for path in paths if hashes.intersection(UNIT_HASH.findall(path.name)))
    archive.parent.mkdir(parents=True, exist_ok=True)
    for old in sorted(archive.parent.iterdir(), key=os.path.getmtime, reverse=True)[ARCHIVES_MAX - 1 :]:
        old.unlink()
    partial = archive.with_suffix(f".{os.getpid()}")
    # The POSIX format keeps fractions of seconds, which Cargo compares.
    subprocess.run(["tar", "--format=posix", "-cf", partial, "-C", build, "-T", "-"], input=names, text=True, check=True)
    partial.rename(archive)
    print(f"saved {len(hashes)} units of {build}, {archive.stat().st_size >> 20} MiB")


def main(action: str, workspace: str, folder: str) -> None:
    packages = REGISTRY_PACKAGE.findall(Path(workspace, "Cargo.lock").read_text())
    compiler = subprocess.check_output(["rustc", "-vV"])
    inputs = (compiler, os.environ.get("RUSTFLAGS"), packages, Path(workspace, "Cargo.toml").read_text())
    key = hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]
    build = Path(folder)
    archive = CACHE / "dependencies" / f"{Path(workspace).name or 'workspace'}-{build.name}" / f"{key}.tar"
    try:
        if action == "restore":
            archive = archive if archive.exists() else substitute(archive)
            restore(archive, build)
        else:
            save(archive, build, {name for name, _ in packages})
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"going on without the cache: {error}")
        if os.access(archive, os.W_OK):
            archive.unlink()


if __name__ == "__main__":
    main(*sys.argv[1:])
