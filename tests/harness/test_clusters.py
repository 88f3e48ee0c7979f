"""System tests and benchmarks start their nodes through `clusters`."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from local_cluster import ROOT

# The command `serve` or `up` after a program, the binary under another name, or a process that no cluster owns.
STARTS_NODES = re.compile(
    r"""[\[(,]\s*(?<!"lab", )(?<!metric\()f?["'](serve|up)(["'](?!, "(--version|-h)")| [-{])"""
    r"""|\$\{?\w+\}?"? (serve|up)\b"""
    r"|\bexecutable=\S*binary|(?<![\w.])(Node|Process)\([^\n)]*,"
)
# The harness itself, and checks that also run outside this repository.
EXEMPT = (
    "tests/harness/clusters.py",
    "tests/harness/test_clusters.py",
    "tests/redis/nodes.py",
    "tests/compat/*/*",
    "tests/*-users/*",
    # Its `up` is that of Docker Compose.
    "tests/deploy/test_containers.py",
)


def scripts():
    for path in (*(ROOT / "tests").rglob("*"), *(ROOT / "benches").glob("*")):
        name = path.relative_to(ROOT)
        is_ours = not {"target", "node_modules"} & set(name.parts) and not any(map(name.match, EXEMPT))
        if is_ours and path.is_file() and path.suffix in ("", ".py", ".sh"):
            yield str(name), path.read_text(errors="replace")


def test_no_file_starts_nodes_in_its_own_way():
    found = [name for name, text in scripts() if STARTS_NODES.search(text)]
    assert not found, "use the fixture `cluster`, or `clusters.temporary_cluster`"


@pytest.mark.parametrize(
    "line",
    [
        'Popen([binary, "serve"])',
        "run(binary, 'up')",
        'start(f"up {flags}")',
        '"$binary" up &',
        "Popen(words, executable=cluster.binary)",
        "Node(binary, 0, ports)",
    ],
)
def test_another_way_is_recognised(line):
    assert STARTS_NODES.search(line)


def test_a_script_that_fails_shows_its_logs_and_leaves_nothing_behind(binary, tmp_path):
    script = f"""
from clusters import temporary_cluster
with temporary_cluster({binary!r}, {str(tmp_path)!r}) as cluster:
    print(cluster.start()[0].process.pid)
    raise ValueError
"""
    done = subprocess.run([sys.executable, "-Bc", script], cwd=Path(__file__).parent, capture_output=True, text=True, check=False)
    assert "ValueError" in done.stderr and "n1.log" in done.stdout
    assert not Path("/proc", done.stdout.split()[0]).exists() and not any(tmp_path.iterdir())
