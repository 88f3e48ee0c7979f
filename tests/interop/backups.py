#!/usr/bin/env python3
"""Moves data between etcd and Quorate with backups, and checks that nothing changes.

    tests/interop/backups.py target/release/quorate

Restores a backup of Quorate in etcd, and one of etcd in Quorate, and compares each with the original cluster: each key
at each revision that can be read, all changes since the last compaction, leases, users and roles. Then writes to both.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from base64 import b64decode, b64encode
from contextlib import contextmanager
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.extend(str(Path(__file__).resolve().parents[2] / folder) for folder in ("tools", "tests/harness"))
from clusters import node_ports, temporary_cluster
from ctl import Tally, environment
from local_cluster import ClusterError, EtcdCluster, etcd_binaries, stop_when_terminated

ANSWERS_WITHIN_S = 30
PASSWORDS = {"root": "secret", "alice": "wonder"}
ALL = {"key": "AA==", "range_end": "AA=="}


@contextmanager
def started(binary, count, backup=None, restored_with=()):
    """The endpoints of a new cluster of Quorate, empty or restored from a backup."""
    with temporary_cluster(str(binary)) as cluster:
        ports = node_ports(count)
        for index in range(count):
            node = cluster.prepare(ports, index=index)
            if backup:
                call(binary, "snapshot", "restore", backup, *node.identity(), *restored_with)
            cluster.add(node)
        for node in cluster.nodes:
            cluster.await_ready(node)
        yield [f"127.0.0.1:{port}" for port in ports]


class Etcd(EtcdCluster):
    """An etcd that is restored from a backup."""

    def __init__(self, directory, backup):
        super().__init__(directory, nodes=1)
        self.backup = backup

    def start(self):
        peer = f"http://127.0.0.1:{self.base_port + 1}"
        who = ["--name", "n1", "--initial-cluster", f"n1={peer}", "--initial-advertise-peer-urls", peer]
        call(etcd_binaries() / "etcdutl", "snapshot", "restore", self.backup, "--data-dir", self.directory / "n1", *who)
        super().start()


class Api:
    """etcd's JSON gateway of one node, on behalf of a user."""

    def __init__(self, endpoint, user=None):
        self.endpoint, self.headers = endpoint, {}
        if user:
            answer = self.ask("auth/authenticate", name=user, password=PASSWORDS[user])
            self.headers = {"Authorization": answer["token"]}

    def open(self, path, body):
        url = f"http://{self.endpoint}/v3/{path}"
        request = urllib.request.Request(url, json.dumps(body).encode(), self.headers)
        return urllib.request.urlopen(request, timeout=ANSWERS_WITHIN_S)

    def ask(self, path, **body):
        """The answer, without its header; the error, if it is one."""
        try:
            with self.open(path, body) as answer:
                found = json.load(answer)
        except urllib.error.HTTPError as error:
            return {"error": json.load(error)["message"]}
        found.pop("header", None)
        return found

    def revision(self):
        with self.open("kv/range", {**ALL, "count_only": True}) as answer:
            return int(json.load(answer)["header"]["revision"])

    def put(self, key, value, **more):
        return self.ask("kv/put", key=text(key), value=text(value), **more)

    def changes(self, since, upto):
        """All that a watch is told from one revision on."""
        told = []
        with self.open("watch", {"create_request": {**ALL, "start_revision": since}}) as stream:
            for line in stream:
                told += json.loads(line)["result"].get("events", [])
                if told and int(told[-1]["kv"]["mod_revision"]) >= upto:
                    return told
        raise ClusterError(f"a watch has ended before revision {upto}")


def text(words):
    return b64encode(words if isinstance(words, bytes) else words.encode()).decode()


def call(*words):
    done = subprocess.run([str(word) for word in words], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          env=environment(), check=False)
    if done.returncode:
        raise ClusterError(f"{Path(words[0]).name} {' '.join(map(str, words[1:3]))} has failed:\n{done.stderr}")
    return done.stdout


def fill(api):
    """Writes all kinds of data that a backup contains: a history with a compaction, leases, users and roles."""
    lease = api.ask("lease/grant", TTL=5000)["ID"]
    api.ask("lease/grant", TTL=6000, ID=7)
    for round_ in range(40):
        for key in range(5):
            api.put(f"/registry/pods/default/{key}", b"k8s\0\n" + bytes([round_, key]))
        api.put("bound", str(round_), **({"lease": lease} if round_ % 2 else {}))
        if round_ % 4 == 3:
            api.ask("kv/deleterange", key=text("/registry/pods/default/1"), range_end=text("/registry/pods/default/3"))
        if round_ == 20:
            api.ask("kv/compaction", revision=api.revision() - 30)
    several = [{"request_put": {"key": text(f"txn/{k}"), "value": text("at once")}} for k in range(300, 400)]
    several.append({"request_delete_range": {"key": text("bound")}})
    api.ask("kv/txn", success=several)
    api.put(b"\0\xff\0", b"")
    api.put("long", b"v" * 1_000_000)
    api.put("leased", "v", lease=lease)
    api.put("leased too", "v", lease="7")
    for name, password in PASSWORDS.items():
        api.ask("auth/user/add", name=name, password=password)
    api.ask("auth/user/add", name="certified", options={"no_password": True})
    for role in ("root", "reader", "nothing"):
        api.ask("auth/role/add", name=role)
    for kind, key, end in (("READ", "leased", "leasee"), ("READWRITE", "bound", None), ("WRITE", "z", "\0")):
        permission = {"permType": kind, "key": text(key)} | ({"range_end": text(end)} if end else {})
        api.ask("auth/role/grant", name="reader", perm=permission)
    for user, role in (("root", "root"), ("alice", "reader"), ("certified", "nothing"), ("certified", "reader")):
        api.ask("auth/user/grant", user=user, role=role)
    api.ask("auth/enable")


def oldest(api, revision):
    """The first revision that can be read."""
    unreadable, readable = 0, revision
    while readable - unreadable > 1:
        middle = (unreadable + readable) // 2
        if "error" in api.ask("kv/range", **ALL, revision=middle, count_only=True):
            unreadable = middle
        else:
            readable = middle
    return readable


def held(endpoint):
    """All data of a cluster, as its clients see it."""
    api = Api(endpoint, "root")
    revision = api.revision()
    since = oldest(api, revision)
    leases = [lease["ID"] for lease in api.ask("lease/leases")["leases"]]
    users, roles = api.ask("auth/user/list")["users"], api.ask("auth/role/list")["roles"]
    found = {
        "revisions": (since, revision),
        "changes": api.changes(since + 1, revision),
        "users": {name: api.ask("auth/user/get", name=name) for name in users},
        "roles": {name: api.ask("auth/role/get", role=name) for name in roles},
        "auth": api.ask("auth/status"),
        "a user's permissions": [Api(endpoint, "alice").ask("kv/range", key=text(key)) for key in ("leased", "long")],
    }
    for at in range(since, revision + 1):
        found[f"keys at revision {at}"] = api.ask("kv/range", **ALL, revision=at)["kvs"]
    for lease in sorted(leases, key=int):
        status = api.ask("lease/timetolive", ID=lease, keys=True)
        found[f"lease {lease}"] = (status["grantedTTL"], sorted(status.get("keys", [])))
    return found


def compare(tally, where, found, expected):
    """Compares each part; the keys of all revisions count as one."""
    def keys(of):
        return {name: part for name, part in of.items() if name.startswith("keys at")}

    for name in sorted(expected.keys() | found.keys()):
        if not name.startswith("keys at"):
            tally.check(where, name, found.get(name), expected.get(name))
    others = [name for name in keys(expected) if found.get(name) != expected[name]]
    tally.check(where, f"each key at each of {len(keys(expected))} revisions", others, [])


def goes_on(tally, where, endpoints):
    """The next write has the next revision and version."""
    api = Api(endpoints[0], "root")
    def pair():
        return api.ask("kv/range", key=text("leased"))["kvs"][0]

    before, revision = pair(), api.revision()
    api.put("leased", "after")
    after = pair()
    numbers = (int(after["version"]), int(after["mod_revision"]), b64decode(after["value"]))
    tally.check(where, "writes go on from there", numbers, (int(before["version"]) + 1, revision + 1, b"after"))


def both_name_it_alike(tally, binary, backup):
    ours = json.loads(call(binary, "snapshot", "status", backup, "--json"))
    theirs = json.loads(call(etcd_binaries() / "etcdutl", "snapshot", "status", backup, "-w", "json"))
    for name in ("hash", "revision"):
        tally.check("quorate and etcdutl", f"snapshot status: {name}", ours[name], theirs[name])


def from_etcd(tally, binary, home):
    """etcd → Quorate → etcd."""
    backup, raw = home / "of-etcd", home / "raw"
    with EtcdCluster(home / "etcd", nodes=1) as etcd:
        endpoint = etcd.endpoints()[0]
        fill(Api(endpoint))
        expected = held(endpoint)
        user = f"--user=root:{PASSWORDS['root']}"
        call(etcd_binaries() / "etcdctl", "--endpoints", endpoint, user, "snapshot", "save", backup)
    both_name_it_alike(tally, binary, backup)
    os.rename(home / "etcd/n1/member/snap/db", raw)
    with started(binary, 3, backup) as endpoints:
        for number, endpoint in enumerate(endpoints):
            compare(tally, f"etcd's backup in Quorate, node {number + 1}", held(endpoint), expected)
        again = home / "back"
        save(endpoints, again)
        goes_on(tally, "etcd's backup in Quorate", endpoints)
    with started(binary, 1, raw, ["--skip-hash-check"]) as endpoints:
        compare(tally, "etcd's member/snap/db in Quorate", held(endpoints[0]), expected)
    with Etcd(home / "returned", again) as etcd:
        compare(tally, "and back in etcd", held(etcd.endpoints()[0]), expected)


def from_quorate(tally, binary, home):
    """Quorate → etcd."""
    backup = home / "of-quorate"
    with started(binary, 3) as endpoints:
        fill(Api(endpoints[0]))
        expected = held(endpoints[0])
        save(endpoints, backup)
    both_name_it_alike(tally, binary, backup)
    with Etcd(home / "left", backup) as etcd:
        compare(tally, "Quorate's backup in etcd", held(etcd.endpoints()[0]), expected)
        goes_on(tally, "Quorate's backup in etcd", etcd.endpoints())


def save(endpoints, backup):
    user = f"--user=root:{PASSWORDS['root']}"
    etcdctl = etcd_binaries() / "etcdctl"
    call(etcdctl, "--endpoints", endpoints[0], user, "snapshot", "save", backup)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate", type=Path, help="the binary")
    binary = parser.parse_args().quorate.resolve()
    stop_when_terminated()
    tally = Tally()
    with tempfile.TemporaryDirectory() as home:
        from_etcd(tally, binary, Path(home))
        from_quorate(tally, binary, Path(home))
    print(f"{tally.passed} passed, {tally.failed} failed")
    sys.exit(tally.failed > 0)


if __name__ == "__main__":
    try:
        main()
    except ClusterError as error:
        sys.exit(f"tests/interop/backups.py: {error}")
