"""A node without peers loses pages of its log, or hangs in its disk. Its volume ends up in a member of another cluster."""

import json
import shutil
import signal
from pathlib import Path

import pytest
from clusters import http
from disks import in_loops
from doctor_findings import await_findings
from earlier_volumes import start_as_advised
from half_broken import HANGS, SlowDisks
from nodes import WITHIN_S, ask
from restoring import at, b64, etcd, etcd_keys, run
from steady_load import load

ONE_SHARD = ("--redis", "--redis-shards", "1", "--event-loops", "2")
KEYS = 60
PAGE = 4096


def fill(cluster):
    """Starts a node that has restarted before, and writes to root's log and to a shard's."""
    (node,) = cluster.start(1, ONE_SHARD)
    assert node.stop() == 0
    node.start()
    cluster.await_ready(node)
    redis = cluster.connect(node)
    for number in range(KEYS):
        etcd(cluster, node, "kv/put", key=b64(number), value=b64(f"value-{number:03}" * 50))
        redis.ask("SET", number, f"value-{number:03}" * 50)
    return node


def zero(node, begin, end):
    """Overwrites a part of each log. `begin` and `end` take the bytes of its segment."""
    segments = in_loops(node.flags["--data-dir"], "log/*.segment")
    for path in segments:
        with path.open("r+b") as file:
            data = file.read(1 << 20)
            file.seek(begin(data))
            file.write(bytes(end(data) - begin(data)))


def salvage_and_count(cluster, node):
    """The node refuses to start, and serves after a salvage. Returns what that says, and the numbers of keys."""
    node.start()
    assert node.process.wait(WITHIN_S) == 1 and "quorate salvage --data-dir" in node.log.read_text()
    said = run(cluster, "salvage", "--data-dir", node.flags["--data-dir"], "--yes").stdout
    node.start()
    cluster.await_ready(node)
    etcd(cluster, node, "kv/put", key=b64("new"))
    assert cluster.connect(node).ask("SET", "new", "1")
    return said, [len(etcd_keys(cluster, node)) - 1, ask(node, "DBSIZE") - 1]


@pytest.mark.parametrize("pages", [1, pytest.param(256, marks=pytest.mark.full)])
def test_the_first_pages_of_the_logs_cost_only_their_writes(cluster, pages):
    node = fill(cluster)
    node.kill()
    zero(node, lambda _: 0, lambda _: pages * PAGE)
    said, counts = salvage_and_count(cluster, node)
    assert "unknown contents" in said and (pages > 1 or min(counts) >= KEYS - 2 * PAGE // 450), (said, counts)


def test_logs_that_have_lost_their_ends_are_refused(cluster):
    node = fill(cluster)
    assert node.stop() == 0
    zero(node, lambda data: max(PAGE, data.find(b"value-030") // PAGE * PAGE), len)
    said, _ = salvage_and_count(cluster, node)
    assert "unknown contents" in said, said


@pytest.mark.full
def test_a_hung_disk_is_named_without_the_loop_that_hangs(cluster, tmp_path):
    disks = SlowDisks(tmp_path)
    (node,) = cluster.start(1, (), disks.environment)
    hangs, endpoint = "an event loop hangs in its disk", f"--endpoints=127.0.0.1:{node.port}"
    with load(cluster, [lambda _: http(node, "/v3/kv/put", b'{"key": "a2V5"}')]), disks.slow(node, HANGS):
        cluster.until("it logs the symptom", lambda: hangs in node.log.read_text())
        for path in ("/readyz", "/livez", "/health", "/metrics"):
            cluster.until(f"{path} names the cause", lambda path=path: hangs in http(node, path)[1])
            assert http(node, path)[0] == 503
        assert [it["kind"] for it in json.loads(run(cluster, "doctor", "--json", endpoint, code=1).stdout)] == ["disk-hung"]
    cluster.await_ready(node)
    await_findings(cluster.binary, node, {})
    node.pause()
    silent = run(cluster, "doctor", endpoint, "--timeout=1", code=1).stdout
    node.process.send_signal(signal.SIGCONT)
    assert "takes connections, but none answers" in silent and node.stop() == 0
    assert "start the members" in run(cluster, "doctor", endpoint, code=1).stdout


def test_a_member_with_the_volume_of_a_lone_node_is_named_and_ends(cluster):
    *sound, victim = cluster.start(3, ())
    cluster.await_introductions()
    assert victim.stop() == 0
    shutil.rmtree(Path(victim.flags["--data-dir"]))
    flags = dict(victim.flags)
    victim.flags["--initial-cluster"] = f"{victim.name}={flags['--listen-peer-urls']}"
    victim.start()
    cluster.await_ready(victim)
    await_findings(cluster.binary, sound[0], {"foreign-disk": [victim]})
    endpoints = "--endpoints=" + ",".join(f"127.0.0.1:{it.port}" for it in (victim, *sound))

    def only_the_victim_fails():
        # The other two are rightly unhealthy during an election.
        health = json.loads(run(cluster, "health", "--json", endpoints, at(victim)[1], code=1).stdout)
        return [it["health"] for it in health] == [False, True, True]

    cluster.until("health names only the victim", only_the_victim_fails)
    doctor = run(cluster, "doctor", endpoints, at(victim)[1], code=1).stdout
    assert "on n3: it serves the data of another cluster" in doctor and "unreachable" not in doctor, doctor

    assert victim.stop() == 0
    victim.flags = flags | {"--initial-cluster-state": "existing"}
    victim.start()
    assert victim.process.wait(WITHIN_S) == 1
    assert "holds the data of another cluster, which has only this node" in victim.log.read_text()
    await_findings(cluster.binary, sound[0], {"foreign-disk": [victim]})
    start_as_advised(cluster, victim)
