"""Faults that users of etcd and Consul have reported, acted out with stock clients and tens of MB.

Each test names its report. `LEDGER_BATCHES=4` makes the data small.
"""

import json
import os
import random
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from hashlib import shake_128
from pathlib import Path

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS, http
from disks import in_loops, replace_disk
from doctor_findings import await_findings
from local_cluster import etcd_binaries
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, wait_until
from restoring import at, etcd, restore, run
from steady_load import load
from wire import encode

pytestmark = pytest.mark.full

BATCHES = int(os.environ.get("LEDGER_BATCHES", "80"))
# The most operations in one transaction of etcd.
BATCH_KEYS = 128
ARGUMENTS = (*FOUR_SHARDS, "--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}")
ROOT = 1


def output_of(words, given=b""):
    """What a program prints; None if it fails."""
    done = subprocess.run(list(map(str, words)), input=given, capture_output=True, check=False)
    if done.returncode:
        print(words[0], done.stderr[-300:], done.stdout[-300:])
    return None if done.returncode else done.stdout.decode()


def etcdctl(node, *words, given=b""):
    return output_of([etcd_binaries() / "etcdctl", f"--endpoints=127.0.0.1:{node.port}", "--command-timeout=60s", *words], given)


def value_of(key):
    return shake_128(key.encode()).hexdigest(512)


def keys_of(batches):
    return [f"ledger/{batch}/{place}" for batch in batches for place in range(BATCH_KEYS)]


class Ledger:
    """Writes keys with values of 1 KiB through etcdctl, redis-cli and kcat. A write is repeated until it is acknowledged."""

    def __init__(self, cluster, count=3, arguments=()):
        self.cluster, self.batches = cluster, 0
        nodes = cluster.start_kafka(count, (*FOUR_SHARDS, *arguments))
        create = [cluster.binary, "topic", "create", "ledger", "--partitions=3", "--replicas=3", "--if-not-exists"]
        self.patiently("the topic is created", lambda: output_of([*create, f"--brokers=127.0.0.1:{nodes[0].kafka_port}"]))
        self.write(nodes[0], BATCHES)

    def patiently(self, what, attempt):
        """The first result that is not None."""
        results = []
        # A test may kill nodes meanwhile.
        wait_until([], what, lambda: results.append(attempt()) or results[-1] is not None)
        return results[-1]

    def write(self, node, count=1):
        batches = range(self.batches, self.batches + count)
        for batch in batches:
            puts = "".join(f"put {key} {value_of(key)}\n" for key in keys_of([batch]))
            self.patiently("etcdctl writes", lambda puts=puts: etcdctl(node, "txn", given=f"\n{puts}\n\n".encode()))
        sets = b"".join(encode("SET", key, value_of(key)) for key in keys_of(batches))
        self.patiently("redis-cli writes", lambda: output_of(["redis-cli", "-p", node.redis_port, "--pipe"], sets))
        records = "".join(f"{key} {value_of(key)}\n" for key in keys_of(batches)).encode()
        self.patiently("kcat writes", lambda: output_of([*self.kcat(node), "-P", "-K", " "], records))
        self.batches += count

    def load(self, node):
        def step(number):
            if number % 5 == 0:
                self.write(node)
                time.sleep(0.1)

        return load(self.cluster, [step])

    def check(self, *nodes):
        """Each node gives all acknowledged writes, and no others. kcat may have repeated a record."""
        keys = keys_of(range(self.batches))
        expected = {key: value_of(key) for key in keys}
        gets = "".join(f"MGET {' '.join(keys_of([batch]))}\n" for batch in range(self.batches)).encode()

        def from_redis(node):
            lines = (output_of(["redis-cli", "-p", node.redis_port], gets) or "").splitlines()
            return dict(zip(keys, lines)) if len(lines) == len(keys) else None

        def has_all_records(node):
            # A new leader shows the last records once it has committed them again.
            lines = output_of([*self.kcat(node), "-C", "-e", "-q", "-K", " "]) or ""
            return dict(map(str.split, lines.splitlines())) == expected

        for node in nodes:
            words = self.patiently("etcdctl reads", lambda node=node: etcdctl(node, "get", "--prefix", "ledger/")).split()
            in_redis = self.patiently("redis-cli reads", lambda node=node: from_redis(node))
            for api, found in ("etcd", dict(zip(words[::2], words[1::2]))), ("Redis", in_redis):
                wrong = sorted(key for key, _ in found.items() ^ expected.items())
                assert not wrong[:5], f"{node.name} lacks or has changed {len(wrong)} keys of {api}"
            self.cluster.until(f"{node.name} gives all records", lambda node=node: has_all_records(node))
        print(f"checked {len(keys)} keys in each of three APIs")

    @staticmethod
    def kcat(node):
        return ["kcat", "-b", f"127.0.0.1:{node.kafka_port}", "-t", "ledger"]

    def truncate_logs(self, nodes):
        """Writes more than root keeps of its log. A member that is behind then needs a snapshot."""
        filler = value_of("filler").encode() * 1024
        for _ in range(17):
            self.patiently("a MiB is written", lambda: etcdctl(nodes[0], "put", "filler", given=filler))
        for node in nodes:
            self.patiently("the stores are written", lambda node=node: node.command("defrag"))


def start(cluster, *nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        cluster.await_ready(node)


def lead_root(cluster, node):
    running = [it for it in cluster.nodes if it.process.returncode is None]
    cluster.until(f"{node.name} leads root", lambda: any(it.command("move-leader", node.name) for it in running))


def newest_trees(node):
    """By shard, the highest number of the engine's directories. Each snapshot that begins to arrive gets a new one."""
    trees = [path for path in in_loops(node.flags["--data-dir"], "engine/*/*") if (path.parent.name + path.name).isdigit()]
    return dict(sorted((int(path.parent.name), int(path.name)) for path in trees))


def check_soundness(cluster):
    """`quorate doctor` finds nothing, and no node has panicked."""
    await_findings(cluster.binary, cluster.nodes[0], {})
    assert not [node.name for node in cluster.nodes if "panicked" in node.log.read_text()]


def test_a_member_returns_twice_on_the_same_old_copy_of_its_disk(cluster):
    """etcd-io/etcd#13509: the leader remembers more of the member's log than the member has."""
    ledger = Ledger(cluster)
    leader, other, restored = cluster.nodes
    data, copy = restored.flags["--data-dir"], cluster.directory / "copy"
    restored.kill()
    subprocess.run(["cp", "-a", "--sparse=always", data, copy], check=True)
    start(cluster, restored)
    for leads in leader, leader, restored:
        lead_root(cluster, leads)
        ledger.write(restored, BATCHES // 8 + 1)
        with ledger.load(other) as await_progress:
            restored.kill()
            shutil.rmtree(data)
            subprocess.run(["cp", "-a", "--sparse=always", copy, data], check=True)
            start(cluster, restored)
            await_progress()
    # The other two disks are now filled with the help of the restored one.
    for node in leader, other:
        replace_disk(node)
        cluster.await_ready(node)
    ledger.check(restored)
    check_soundness(cluster)


def test_a_member_is_reset_and_added_again_at_its_address(cluster):
    """etcd-io/etcd#21178 and #20269: a heartbeat with the progress of the earlier member reaches the empty learner."""
    ledger = Ledger(cluster)
    first, _, reset = cluster.nodes
    url = reset.flags["--initial-advertise-peer-urls"]
    reset.arguments.append("--initial-cluster-state=existing")
    for _ in range(2):
        member = f"{reset.member_id():x}"
        reset.kill()
        shutil.rmtree(reset.flags["--data-dir"])
        ledger.patiently("the member is removed", lambda member=member: etcdctl(first, "member", "remove", member))
        ledger.patiently("it is added", lambda: etcdctl(first, "member", "add", reset.name, "--learner", f"--peer-urls={url}"))
        reset.start()
        cluster.until("the learner answers", lambda: http(reset, "/v3/maintenance/status", b"{}")[0] == 200)
        replace_disk(reset)
        cluster.until("the learner answers again", lambda: http(reset, "/v3/maintenance/status", b"{}")[0] == 200)
        ledger.patiently("it is promoted", lambda: etcdctl(first, "member", "promote", f"{reset.member_id():x}"))
        cluster.await_ready(reset)
        ledger.write(reset)
    ledger.check(reset)
    check_soundness(cluster)


def test_the_power_fails_again_and_again_also_during_the_start(cluster):
    """kubernetes/kubernetes#88574: after a power cut, two of three members never start again."""
    ledger, pauses = Ledger(cluster), random.Random(0)
    with ledger.load(cluster.nodes[0]) as await_progress:
        for _ in range(4):
            await_progress()
            with ThreadPoolExecutor() as pool:
                for node in cluster.nodes:
                    pool.submit(node.command, "defrag")
                for _ in range(3):
                    # The pause only picks the moment of the cut.
                    time.sleep(pauses.random() / 2)
                    assert [node.process.poll() for node in cluster.nodes] == [None] * 3
                    for node in cluster.nodes:
                        node.process.send_signal(signal.SIGSTOP)
                    for node in cluster.nodes:
                        node.kill()
                        node.start()
            for node in cluster.nodes:
                cluster.await_ready(node)
    ledger.check(cluster.nodes[1])
    check_soundness(cluster)


def test_snapshots_are_cut_off_at_the_receiver_and_at_the_sender(cluster):
    """etcd-io/etcd#11949 and hashicorp/raft#212: a member that was far behind never gets over an unfinished snapshot."""
    ledger = Ledger(cluster)
    sender, other, receiver = cluster.nodes
    for victim in receiver, sender, receiver:
        lead_root(cluster, sender)
        receiver.kill()
        before = newest_trees(receiver)
        ledger.write(sender, BATCHES // 8 + 1)
        ledger.truncate_logs([sender, other])
        receiver.start()
        deadline = time.monotonic() + WITHIN_S
        while newest_trees(receiver).get(ROOT, 0) <= before[ROOT]:
            assert time.monotonic() < deadline, "no snapshot begins"
            time.sleep(0.001)
        victim.kill()
        start(cluster, victim)
        cluster.await_ready(receiver)
    lead_root(cluster, receiver)
    other.kill()
    ledger.check(receiver)
    start(cluster, other)
    check_soundness(cluster)


@pytest.mark.parametrize("layout", [(), ("--shards", "2")], ids=["root", "shards"])
def test_snapshots_pass_between_versions_in_both_directions(cluster, last_release, layout):
    """hashicorp/consul#3985 and #11430: a member cannot read the snapshot of another version, or its own after a downgrade."""
    newer, cluster.binary = cluster.binary, last_release
    ledger = Ledger(cluster, 3, layout)
    nodes, arguments = cluster.nodes, cluster.nodes[0].arguments
    level = nodes[0].metric("quorate_feature_level ")

    def switch(node, program, wipes):
        assert node.stop() == 0
        if wipes:
            shutil.rmtree(node.flags["--data-dir"])
        node.program, node.arguments = program, [*arguments, *["--hold-feature-level"] * (program == newer)]
        start(cluster, node)
        assert layout or newest_trees(node)[ROOT] > 1, "root got no snapshot"
        ledger.write(node)
        assert node.metric("quorate_feature_level ") == level

    # The first of each pass gets all its data from the other version.
    ledger.truncate_logs(nodes)
    for node in nodes:
        switch(node, newer, wipes=True)
    ledger.check(nodes[0])
    ledger.truncate_logs(nodes)
    switch(nodes[0], last_release, wipes=True)
    for node in nodes[1:]:
        switch(node, last_release, wipes=False)
    ledger.check(nodes[0])
    cluster.binary = newer
    for node in nodes:
        switch(node, newer, wipes=False)
    ledger.patiently("the level rises", lambda: nodes[0].command("upgrade", "finalize"))
    ledger.check(nodes[2])
    assert not [node.name for node in nodes if "not well formed" in node.log.read_text()]


def peer_connections(nodes):
    """The ports of all TCP connections to these nodes' peer ports, in any state. A closed one is listed for a minute."""
    ports = {node.port + 1 for node in nodes}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    pairs = [frozenset(int(address.partition(":")[2], 16) for address in row[1:3]) for row in rows]
    return {pair for pair in pairs if pair & ports and 0 not in pair}


def sockets(node):
    return sum(path.is_socket() for path in Path(f"/proc/{node.process.pid}/fd").iterdir())


def test_keep_alives_and_surveys_open_no_connections_between_members(cluster):
    """etcd-io/etcd#2513 and #9911: thousands of sockets in TIME_WAIT on the peer ports of five members."""
    ledger, rounds = Ledger(cluster, 5, NO_ELECTIONS), 50
    nodes = cluster.nodes
    cluster.await_level()
    leases = [etcd(cluster, nodes[0], "lease/grant", TTL=3600)["ID"] for _ in range(40)]
    cluster.status()
    before, open_before = peer_connections(nodes), sum(map(sockets, nodes))
    for number in range(rounds):
        node = nodes[number % 5]
        for lease in leases:
            etcd(cluster, node, "lease/keepalive", ID=lease)
        for words in ("status",), ("doctor",), ("shards", "list"), ("member", "list"):
            node.command(*words)
        etcdctl(node, "endpoint", "status", "--cluster")
        http(node, "/metrics")
        http(node, "/console/api/report", b"{}")
    opened = peer_connections(nodes) - before
    print(f"{len(opened)} new connections between members")
    # A round would open four or more. The probes of the links may open two for each caller and member, and then keep them.
    assert len(opened) < rounds
    cluster.until("no socket is left over", lambda: sum(map(sockets, nodes)) <= open_before)
    ledger.check(nodes[4])


def test_a_paused_member_holds_up_no_status_and_no_backup(cluster):
    """hashicorp/consul#6181 and etcd-io/etcd#2711: questions to a silent member pile up, and the operator's commands hang."""
    ledger = Ledger(cluster)
    first, second, paused = nodes = cluster.nodes
    lead_root(cluster, paused)
    open_before, backup = sockets(first), cluster.directory / "backup"
    paused.pause()
    ledger.write(first)
    # These are more questions than one connection carries at a time. A busy host may let some of them time out.
    with ThreadPoolExecutor(160) as pool:
        for words in [("status",), ("doctor",), ("shards", "list"), ("member", "list")] * 40:
            pool.submit(first.command, *words)
    assert "unreachable" in cluster.status()
    await_findings(cluster.binary, first, {"unreachable": [paused]})
    assert etcdctl(second, "member", "list").count("started") == 3
    assert etcdctl(second, "snapshot", "save", cluster.directory / "by-etcdctl") is not None
    saved = json.loads(run(cluster, "snapshot", "save", backup, "--json", *at(first)).stdout)
    assert not saved["salvaged"] and not saved["warnings"]
    paused.process.send_signal(signal.SIGCONT)
    check_soundness(cluster)
    cluster.until("no socket is left over", lambda: sockets(first) <= open_before)
    ledger.check(*nodes[2:])
    ledger.check(restore(cluster, backup, 3, ARGUMENTS)[0])


def test_backups_and_a_refill_under_load_cause_no_election(cluster):
    """hashicorp/consul#9609: a member that needs a large snapshot never catches up while writes go on."""
    ledger = Ledger(cluster, 3, NO_ELECTIONS)
    leader, other, refilled = nodes = cluster.nodes
    ledger.write(leader, BATCHES)
    ledger.truncate_logs(nodes)
    lead_root(cluster, leader)
    term = leader.metric("quorate_raft_term")

    def save(number):
        if number % 10 == 0:
            ledger.patiently("a backup is saved", lambda: other.command("snapshot", "save", str(cluster.directory / "backup")))

    with ledger.load(other) as await_progress, load(cluster, [save]) as await_backup:
        replace_disk(refilled)
        cluster.await_ready(refilled)
        await_progress()
        await_backup()
    assert newest_trees(refilled)[ROOT] > 1, "root got no snapshot"
    assert leader.metric("quorate_raft_term") == term
    ledger.check(refilled)
    check_soundness(cluster)


@pytest.mark.parametrize("layout", [(), ("--shards", "2")], ids=["root", "shards"])
def test_each_keep_alive_has_the_header_of_its_member_and_of_the_present_term(cluster, layout):
    """etcd-io/etcd#5173 and #13989: the header of a keep-alive is empty, or does not fit the state."""
    nodes = cluster.start(3, (*NO_ELECTIONS, *layout))
    lease = etcd(cluster, nodes[0], "lease/grant", TTL=3600)["ID"]
    for leader in nodes:
        lead_root(cluster, leader)
        for node in nodes:
            assert etcdctl(node, "put", "key", "value", f"--lease={int(lease):x}") and etcdctl(node, "get", "key")
            status = etcd(cluster, node, "maintenance/status")["header"]
            renewed = json.loads(etcdctl(node, "lease", "keep-alive", "--once", f"{int(lease):x}", "-w", "json"))
            missing = etcd(cluster, node, "lease/keepalive", ID=1)["result"]
            assert (renewed["TTL"], missing.get("TTL")) == (3600, None)
            for header in renewed, missing["header"]:
                assert {name: str(header[name]) for name in status} == status


def takes_a_write(nodes):
    with ThreadPoolExecutor() as pool:
        return any(pool.map(lambda node: node.command("put", "key", "value"), nodes))


@pytest.mark.parametrize("must_wait", [False, True], ids=["plain", "refused-setting"])
def test_two_empty_members_do_not_outvote_the_one_with_the_data(cluster, last_release, monkeypatch, must_wait):
    """hashicorp/raft#122: two new servers elect a leader, which rolls the third one back."""
    newer = cluster.binary
    if must_wait:
        cluster.binary = last_release
        monkeypatch.setenv("ETCD_FEATURE_GATES", "SetMemberLocalAddr=true")
    ledger = Ledger(cluster)
    *wiped, survivor = nodes = cluster.nodes
    backup, cluster.binary = cluster.directory / "backup", newer
    # The survivor then has all acknowledged writes.
    for node in wiped:
        replace_disk(node)
        cluster.await_ready(node)
    for node in nodes:
        node.kill()
        node.program = newer
        node.log.write_text("")
    for node in wiped:
        replace_disk(node)
    for node in wiped:
        node.await_output("waits until the other members tell" if must_wait else "bootstraps a cluster only after")
    assert not takes_a_write(wiped)
    survivor.start()
    cluster.until("all answer", lambda: all(http(node, "/readyz")[0] for node in nodes))
    assert not takes_a_write(nodes)
    run(cluster, "snapshot", "save", backup, "--salvage", *at(survivor))
    monkeypatch.delenv("ETCD_FEATURE_GATES", raising=False)
    ledger.check(restore(cluster, backup, 3, ARGUMENTS)[0])
