"""Disks that are replaced, full or damaged."""

import glob
import os
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from local_cluster import ROOT
from nodes import WITHIN_S

RUNBOOK = ROOT / "docs/operate/space.md"


def data_directory(node):
    """A running node's data directory as the node sees it, so also on a small disk."""
    return Path(f"/proc/{node.process.pid}/root{node.flags['--data-dir']}")


def in_loops(data, pattern):
    """The paths that match a pattern in the directory of any event loop. It passes over a folder that is renamed meanwhile."""
    return [Path(it) for loop in ("", "loop-*/") for it in glob.glob(f"{glob.escape(str(data))}/{loop}{pattern}")]


def replace_disk(node):
    node.kill()
    shutil.rmtree(node.flags["--data-dir"])
    node.start()


def on_a_small_disk(cluster, size_mib):
    """Has the first node mount a small disk as its data directory. The mount is its own, and ends with it."""
    if subprocess.run(["unshare", "-rm", "true"], check=False).returncode != 0:
        pytest.skip("this user may not mount a small disk")
    data, program = cluster.directory / "n1", cluster.directory / "on-a-small-disk"
    data.mkdir()
    program.write_text(f"""#!/bin/sh
case "$*" in serve*" --name n1 "*) ;; *) exec '{cluster.binary}' "$@" ;; esac
exec unshare -rm sh -c 'mount -t tmpfs -o size={size_mib}m small "$0" && exec "$@"' '{data}' '{cluster.binary}' "$@"
""")
    program.chmod(0o755)
    cluster.binary = str(program)


def leave_free(node, mib):
    """Another program's file takes all of a small disk but so much. Returns the file."""
    path = data_directory(node) / "other"
    with path.open("ab") as file:
        excess = shutil.disk_usage(path).free - (mib << 20)
        if excess > 0:
            os.posix_fallocate(file.fileno(), file.tell(), excess)
        else:
            file.truncate(max(0, file.tell() + excess))
    return path


def free_space_as_documented(cluster, node):
    """Runs the runbook's commands for a full disk. They delete the Redis keys `cache:*` and the etcd keys below `old/`."""
    (tools := cluster.directory / "bin").mkdir()
    (tools / "quorate").symlink_to(cluster.binary)
    environment = os.environ | {"PATH": f"{tools}:{os.environ['PATH']}", "QUORATE_ENDPOINTS": f"127.0.0.1:{node.port}"}
    commands = re.search(r"## A full disk.*?```sh\n(.*?)```", RUNBOOK.read_text(), re.DOTALL)[1]
    for command in commands.replace("6379", str(node.redis_port)).splitlines():
        subprocess.run(["bash", "-o", "pipefail", "-c", command], env=environment, check=True, timeout=WITHIN_S)


def flip_a_bit(path, offset):
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


def open_deleted_files(node):
    """The deleted files that a running node has open. Their space is not free."""
    paths = []
    for descriptor in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            paths.append(os.readlink(descriptor))
    return [path for path in paths if path.endswith(" (deleted)")]
