"""Each command of the help that calls a cluster works with only `--endpoints` and a login, while the first node is dead.

The unit tests in crates/cli/src/help parse the examples of all pages.
"""

import json
import os
import pty
import re
import select
import shlex
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from local_cluster import free_base_port
from nodes import WITHIN_S
from restoring import run

# The commands that call no cluster, with all below them.
LOCAL = re.compile(
    r"(up|serve|config|recover|salvage|cert (authority|node|client|list)|context|completion|version|lab|simulate|explore|torture"
    r"|check history|snapshot (status|restore|keygen)|backup (restore|drill|keygen))( |$)"
)


def commands(cluster, path=()):
    """The help page of each command below `path` that has no subcommands."""
    page = run(cluster, *path, "-h").stdout
    assert re.search(r"^Example", page, re.MULTILINE), path
    listed = re.search(r"^Commands:\n(.*?)\n\n" if path else r"^Usage:(.*?)^Options:", page, re.MULTILINE | re.DOTALL)
    if not listed:
        return {" ".join(path): page}
    names = [it for it in re.findall(r"^  (\S+)", listed[1], re.MULTILINE) if it != "help"]
    return {name: page for it in names for name, page in commands(cluster, (*path, it)).items()}


class Operator:
    """Starts a secure cluster of four nodes, and remembers the commands that were run without its first node."""

    def __init__(self, cluster):
        self.cluster, self.port, self.lines, self.flags = cluster, free_base_port(5), [], []
        self.directory = cluster.directory / "up"
        flags = f"--secure --kafka --nodes=4 --base-port={self.port} --redis-port-offset=2"
        up = cluster.prepare_up(self.directory, flags.split())
        up.start()
        up.await_ready()
        endpoints = ",".join(f"127.0.0.1:{self.port + 10 * it}" for it in range(4))
        login = f"--user=root --password-file={self.directory}/root.password --cacert={self.directory}/certs/ca.pem"
        # The timeout only keeps the speed of the host out of the verdict.
        self.flags = [f"--endpoints={endpoints}", f"--timeout={WITHIN_S}", *login.split()]

    def kill_first_node(self):
        os.kill(json.loads((self.directory / "cluster.json").read_text())["members"][0]["pid"], signal.SIGKILL)
        self.until("health --member n2,n3,n4")
        self.lines.clear()

    def words(self, line):
        self.lines.append(line)
        own, dashes, program = line.partition(" -- ")
        return [self.cluster.binary, *shlex.split(own), *self.flags, *shlex.split(dashes + program)]

    def attempt(self, line, text=""):
        return subprocess.run(self.words(line), cwd=self.cluster.directory, input=text, capture_output=True, text=True, check=False)

    def do(self, *lines, text=""):
        """Runs commands that must succeed. Returns the last output, which is parsed if it was asked for as JSON."""
        for line in lines:
            done = self.attempt(line, text)
            assert done.returncode == 0, f"{line}: {done.stderr}"
            output = json.loads(done.stdout) if "--json" in line else done.stdout
        return output

    def until(self, line):
        self.cluster.until(line, lambda: self.attempt(line).returncode == 0)

    def answers(self, line, pattern):
        """Runs a command that may rightly fail while a member is dead. Only an answer of the cluster can match the pattern."""
        done = self.attempt(line)
        assert re.search(pattern, done.stdout + done.stderr), done

    def start(self, line, expected=""):
        """Starts a command that runs until it is stopped, and waits for a part of its output."""
        log = self.cluster.directory / f"command-{len(self.lines)}-{line.split()[0]}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(self.words(line), cwd=self.cluster.directory, stdout=output, stderr=output)
        self.cluster.cleanup.enter_context(process)
        self.cluster.cleanup.callback(process.terminate)
        self.cluster.until(line, lambda: process.poll() is not None or expected in log.read_text())
        assert process.poll() is None, log.read_text()
        return process


def use_keys(it):
    it.do("put a/1 hello", "get a/1 --json", "del b", "lock door -- true", "elect chair ann -- true", "barrier start 1")
    it.do("txn", text="\nget a/1\n\n\n")
    it.start("watch a/1 --rev 1", "hello").kill()
    lease = it.do("lease grant 10m").split()[1]
    it.do("lease list --json", f"lease timetolive {lease} --json", f"lease keep-alive {lease} --once", f"lease revoke {lease}")
    for api in "etcd", "redis":
        assert it.do(f"bench mixed --api {api} --seconds 0.2 --warmup 0.01 --keys 5 --clients 1 --json")["figures"]["errors"] == 0
    it.do("compact 2")


def check_capacity(it):
    """Runs after the backups, which would have to copy the history of these writes."""
    it.answers("check perf --seconds 1", "Throughput")
    it.do("check datascale")


def use_tasks(it):
    it.do("task add mail first hello --tries 1", "task pause mail", "task resume mail", "task limit mail --concurrency 2")
    worker = it.start("task work mail -- false")
    it.cluster.until("the task has failed", lambda: "dead" in it.do("task info mail first"))
    worker.terminate()
    worker.wait(WITHIN_S)
    it.do("task list mail --json", "task queues --json", "task retry mail first", "task cancel mail first", "task forget mail first")
    it.answers("task signal mail first approval", "no task with this id")
    it.do("eventual list --json", "eventual declare cart:", "eventual alter cart: --expiry")


def use_topics(it):
    it.do("topic create orders", "topic produce orders hello", "topic list --json", "topic describe orders --json")
    assert it.do("topic consume orders --json").items() >= {"offset": 0, "key": None, "value": "hello"}.items()
    assert it.do("group reset-offsets billing --topic orders --to-latest --json")[0]["new"] == 1
    it.do("group list --json", "group describe billing --json", "group delete billing", "topic settings --json")
    assert it.do("acl add ann --allow read --topic orders", "acl list ann --json")[0]["operation"] == "read"
    it.do("acl delete ann", "topic delete-records orders --all", "topic alter orders --partitions 2", "topic delete orders")
    it.do("feed create --keyspace etcd --prefix a/ --topic changes", "feed list --json")
    it.do("feed restart changes", "feed delete changes")


def use_registry(it):
    Path(it.cluster.directory, "web.json").write_text('{"service": {"name": "web", "port": 8080}}')
    agent = it.start(f"agent --config-dir web.json --listen 127.0.0.1:{it.port + 45} --listen-dns 127.0.0.1:0")
    it.cluster.until("the agent has registered", lambda: "web" in str(it.do("service list --json")))
    agent.kill()


def manage_users(it):
    it.do("user add ann:secret", "role add shop", "role grant-permission shop read a", "user grant-role ann shop", "grant ann --topic t")
    it.do("user get ann --json", "user list --json", "role get shop --json", "role list --json", "user can ann topic write t")
    it.answers("user connections ann --json", r"lacks the connections of these members:\s+n1")
    it.do("user passwd ann --interactive=false", text="another\n")
    it.do("role grant shop --topic t", "role revoke shop --topic t")
    Path(it.cluster.directory, "access.toml").write_text('[users.root]\nroles = ["root"]\n')
    it.do("access export --json", "access apply access.toml --dry-run --json")
    it.do("user quota set ann --requests 10", "user quota list --json", "user quota remove ann", "revoke ann --topic t")
    it.do("user revoke-role ann shop", "role revoke-permission shop a", "role delete shop", "user delete ann")
    it.answers("cert revoke --serial 0A", "the change is stored.* n1 ")
    assert "0A" in str(it.do("cert revoked --json"))
    it.do("auth status --json", "auth rotate-key", "auth disable", "auth enable")


def migrate(it):
    [source] = it.cluster.start_kafka(1)
    it.start(f"make-mirror 127.0.0.1:{source.port} --prefix a/", "All keys are copied").kill()
    brokers = f"127.0.0.1:{source.kafka_port}"
    run(it.cluster, "topic", "create", "old", "--brokers", brokers)
    it.start(f"topic follow {brokers}", "following 1 topic").kill()
    it.do(f"topic switch {brokers}")
    Path(it.cluster.directory, "dump.rdb").write_bytes(b"REDIS0009\x00\x01k\x01v\xff" + bytes(8))
    it.do("redis import dump.rdb --replace", "redis release-deadlines")
    it.start(f"redis follow 127.0.0.1:{it.cluster.start_valkey()} --replace", "lag").kill()


def back_up(it):
    it.do("snapshot save backup.db", f"backup set {it.cluster.directory}/archive --interval 1s")
    it.until("backup verify --newest")
    it.do(*(f"backup restore-part backup.db {part} --as copy" for part in ("--prefix a/", "--topic changes")))
    it.do("backup status --json", "backup list --json", "backup keep", "backup prune")
    it.do("standby status --json", "standby release --json")
    for line in "standby promote --yes", "standby switch":
        it.answers(line, "no standby")
    it.answers("standby rejoin --yes", "no standby has taken")
    it.do("backup rebase", "backup new-timeline", "backup stop", "backup release-time --json")


def maintain(it):
    it.do("status --json", "member list --json", "alarm list --json", "alarm disarm", "upgrade status --json", "upgrade finalize --force")
    it.do("upgrade adopt --all")
    # These commands report on each endpoint, so a dead one rightly fails them.
    for line in "health", "endpoint health", "endpoint status", "endpoint hashkv", "defrag":
        it.do(f"{line} --member n2")
    it.answers("doctor", "n1")
    shard = it.do("shards topology --json", "shards placement --json", "shards list --json")[0]["id"]
    it.answers("shards create", "a second")
    it.answers(f"shards move {shard} --from n2 --to n2", "replica")
    it.do(f"shards unpin {shard}", "shards recover --all", "shards drain n1", "shards undrain n1")
    it.answers("shards wait --within 1s", "n1 is down")
    it.answers(f"shards merge {shard}", "the first shard")
    it.answers(f"shards cancel {shard}", "neither splits nor merges")
    it.answers("shards move-to-loop 9 1", "does not exist")
    it.until(f"shards split {shard}")
    it.until("move-leader n2")
    it.until("member move-leader n3")
    # A removal that has timed out may have happened.
    removal = "member remove n1 --lose-eventual-keys"
    it.cluster.until(removal, lambda: it.attempt(removal).returncode == 0 or len(it.do("member list --json")) == 3)
    it.until("eventual undeclare cart:")
    it.until(f"member add n5 --learner --peer-urls https://127.0.0.1:{it.port + 41}")
    [added] = [member["id_hex"] for member in it.do("member list --json") if member["is_learner"]]
    it.do(f"member update {added} --peer-urls https://127.0.0.1:{it.port + 42}")
    it.answers(f"member promote {added}", "in sync")


@pytest.mark.full
def test_each_command_needs_only_endpoints_and_a_login_while_the_first_node_is_dead(cluster, monkeypatch):
    for name, value in ("BCRYPT_COST", "4"), ("REDIS_SHARDS", "1"):
        monkeypatch.setenv(f"QUORATE_{name}", value)
    operator = Operator(cluster)
    # The feature level rises only while all members run.
    operator.do("upgrade finalize", "shards placement --balancer off")
    operator.kill_first_node()
    for step in use_keys, use_topics, use_registry, manage_users, migrate, back_up, use_tasks, maintain, check_capacity:
        step(operator)
    unused = [name for name in commands(cluster) if not any(f"{line} ".startswith(f"{name} ") for line in operator.lines)]
    assert [name for name in unused if not LOCAL.match(name)] == []


@pytest.mark.full
def test_each_command_that_calls_a_cluster_takes_endpoints_and_a_login(cluster):
    pages = commands(cluster)
    assert {"get", "topic list", "user quota set"} < pages.keys()
    for name, page in pages.items():
        assert LOCAL.match(name) or all(f"--{flag} <" in page for flag in ("endpoints", "context", "user")), name


def test_a_terminal_sees_that_long_work_goes_on(cluster):
    screen, terminal = pty.openpty()
    for descriptor in screen, terminal:
        cluster.cleanup.callback(os.close, descriptor)
    silent = cluster.cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    command = [cluster.binary, "defrag", f"--endpoints=127.0.0.1:{silent.getsockname()[1]}", "--dial-timeout=1h"]
    cluster.cleanup.callback(cluster.cleanup.enter_context(subprocess.Popen(command, stderr=terminal)).kill)
    shown = b""
    while not re.search(rb"\rdefragmenting \S+ \d+ s", shown):
        assert select.select([screen], [], [], WITHIN_S)[0], shown
        shown += os.read(screen, 1024)
