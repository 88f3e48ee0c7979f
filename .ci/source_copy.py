"""Runs a command in a lasting copy of this checkout's sources: source_copy.py COMMAND...

The copy first gets exactly the files that git does not ignore. Only a file whose content differs is written, so the times in the
copy tell Cargo what has changed since the last run, even if that run was in another clone.
"""

import fcntl
import filecmp
import os
import shutil
import subprocess
import sys
from pathlib import Path

from local_cluster import CACHE

FOLDER = CACHE / "source-copy"
# Cargo never deletes outdated units. A complete build takes less than a third of this size.
BUILD_BYTES_MAX = 5 << 30


def files_below(folder: Path) -> set[Path]:
    return {path.relative_to(folder) for path in folder.rglob("*") if path.is_file() or path.is_symlink()}


def update(source: Path, copy: Path) -> None:
    listing = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=source)
    wanted = {name for name in map(Path, os.fsdecode(listing).split("\0")) if (source / name).is_file()}
    for name in files_below(copy) - wanted:
        (copy / name).unlink()
    # Cargo would take an empty folder for a broken member of the workspace.
    for folder, _, _ in os.walk(copy, topdown=False):
        if not os.listdir(folder):
            os.rmdir(folder)
    for name in wanted:
        original, copied = source / name, copy / name
        if not copied.exists() or not filecmp.cmp(original, copied, shallow=False):
            copied.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(original, copied)
        shutil.copymode(original, copied)


def main(command: list[str]) -> int:
    sources, build = FOLDER / "sources", FOLDER / "target"
    FOLDER.mkdir(parents=True, exist_ok=True)
    with open(FOLDER / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        update(Path.cwd(), sources)
        if sum((build / name).lstat().st_size for name in files_below(build)) > BUILD_BYTES_MAX:
            shutil.rmtree(build)
        return subprocess.call(command, cwd=sources, env=os.environ | {"CARGO_TARGET_DIR": str(build)})


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
