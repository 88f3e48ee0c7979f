"""System tests and benchmarks start their nodes through `clusters`."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from local_cluster import ROOT

# The command `serve` or `up` after a program, or one of the older starters.
STARTS_NODES = re.compile(
    r"""[\[(,]\s*(?<!"lab", )(?<!metric\()["'](serve|up)["'](?!, "(--version|-h)")"""
    r"""|\$\{?\w+\}?"? (serve|up)\b"""
    r"|\bQuorateCluster\b|(?<![\w.])Node\([^\n]*,|from servers import .*\bquorate\b"
)
# The harness itself, and checks that also run outside this repository.
EXEMPT = ("tests/harness/*clusters.py", "tests/redis/nodes.py", "tests/compat/*/*", "tests/*-users/*")
# Remove a file from here when it moves to `clusters`. Add one only if the way of starting is what it tests.
OWN_STARTERS = {
    "benches/beside-bullmq.py",
    "benches/beside-etcd.py",
    "benches/beside-kafka.py",
    "benches/disk.py",
    "benches/beside-valkey.py",
    "benches/etcd-shards.py",
    "benches/five-nodes.py",
    "benches/large.py",
    "benches/lease-lateness.py",
    "benches/long_work.py",
    "benches/measuring.py",
    "benches/restart.py",
    "benches/watches.py",
    "tests/access/test_secure_cluster.py",
    "tests/archive/test_backup_commands.py",
    "tests/cli/test_up.py",
    "tests/compat/test_behaviours.py",
    "tests/conformance/cases/nodes.py",
    "tests/conformance/run.py",
    "tests/deploy/check.py",
    "tests/faults/full_disk.py",
    "tests/interop/backups.py",
    "tests/interop/certificates.py",
    "tests/interop/etcdctl.py",
    "tests/interop/node_client.py",
    "tests/interop/patroni.py",
    "tests/interop/python_clients.py",
    "tests/page/test_console.py",
    "tests/redis/clients.py",
    "tests/redis/grow.py",
    "tests/redis/limits.py",
    "tests/redis/operators.py",
    "tests/redis/servers.py",
    "tests/services/test_commands.py",
    "tests/shards/informers.py",
    "tests/shards/test_zones.py",
    "tests/shards/upkeep.py",
}


def scripts():
    for path in (*(ROOT / "tests").rglob("*"), *(ROOT / "benches").glob("*")):
        name = path.relative_to(ROOT)
        is_ours = not {"target", "node_modules"} & set(name.parts) and not any(map(name.match, EXEMPT))
        if is_ours and path.is_file() and path.suffix in ("", ".py", ".sh"):
            yield str(name), path.read_text(errors="replace")


def test_no_new_file_starts_nodes_in_its_own_way():
    found = {name for name, text in scripts() if STARTS_NODES.search(text)}
    assert not found - OWN_STARTERS, "use the fixture `cluster`, or `clusters.temporary_cluster`"
    assert not OWN_STARTERS - found, "remove these from OWN_STARTERS"


@pytest.mark.parametrize(
    "line", ['Popen([binary, "serve"])', "run(binary, 'up')", '"$binary" up &', "QuorateCluster(binary)", "Node(binary, 0, ports)"]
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
