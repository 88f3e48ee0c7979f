#!/usr/bin/env python3
"""Runs a PostgreSQL cluster with Patroni, which uses Quorate as its store, and kills the leaders of both.

    tests/interop/patroni.py target/release/quorate      a `quorate up` of this binary
    tests/interop/patroni.py --against-etcd              three etcds: does Patroni do the same there?

Needs PostgreSQL; tests/harness/patroni_members.py says how it is installed. Everything listens on 127.0.0.1 only.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from backups import Api, text
from compared_clusters import QuorateCluster
from ctl import Tally
from local_cluster import (
    PORTS_PER_NODE,
    ClusterError,
    EtcdCluster,
    free_base_port,
    stop_when_terminated,
)
from patroni_members import Host, Member

NODES, MEMBERS = 3, 3
# The least that Patroni takes. A primary that is gone is replaced once its lease has ended.
TTL_S = 20
# Strictly synchronous: a row that is committed is on two members, so that one can be lost.
SETTINGS = {"ttl": TTL_S, "loop_wait": 2, "retry_timeout": 5, "synchronous_mode": True,
            "synchronous_mode_strict": True, "postgresql": {"use_pg_rewind": True}}
ROWS = 20
COMES_WITHIN_S = 120
LOOK_EVERY_S = 0.1


class Database:
    """The members, a client that writes rows, and a thread that watches which member is the primary."""

    def __init__(self, home, store):
        self.host = Host(home)
        base, etcd = free_base_port(MEMBERS), {"etcd3": {"hosts": store.endpoints()}}
        self.members = [Member(self.host, f"p{k + 1}", base + PORTS_PER_NODE * k, etcd, SETTINGS) for k in range(MEMBERS)]
        self.committed, self.refusal = [], ""
        self.looks, self.two_at_once = 0, []
        self.is_over = threading.Event()
        self.writer, self.onlooker = threading.Thread(target=self.write), threading.Thread(target=self.look)

    def __enter__(self):
        try:
            for member in self.members:
                member.start()
            self.onlooker.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.is_over.set()
        for member in self.members:
            member.stop()
        for thread in (self.writer, self.onlooker):
            if thread.ident:
                thread.join()

    def sql(self, statement, member=None):
        """The answer of the member, or of the primary if none is named; None if there is no answer."""
        done = self.host.psql(statement, [member]) if member else self.host.psql(statement, self.members, "read-write")
        if done.returncode:
            self.refusal = done.stderr
            return None
        return done.stdout.split()

    def write(self):
        row = 0
        while not self.is_over.is_set():
            row += 1
            if self.sql(f"INSERT INTO written VALUES ({row})") is not None:
                self.committed.append(row)

    def look(self):
        """Records two primaries at the same time: two members that are primaries in two looks in a row."""
        before = set()
        while not self.is_over.wait(LOOK_EVERY_S):
            now = set(self.primaries())
            if len(now & before) > 1:
                self.two_at_once.append(sorted(now & before))
            before = now
            self.looks += 1

    def primaries(self):
        return [member.name for member in self.members if member.role() == "primary"]

    def primary(self):
        """The member that is the only primary, if there is one."""
        names = self.primaries()
        return next(member for member in self.members if member.name == names[0]) if len(names) == 1 else None

    def is_complete(self):
        return sorted(str(member.role()) for member in self.members) == ["primary", "replica", "sync_standby"]

    def writes_go_on(self):
        """Waits for more rows. The first may have been under way before this call, so it does not count."""
        reached = len(self.committed) + 1 + ROWS
        wait_for(f"{ROWS} more rows are committed", lambda: len(self.committed) >= reached)

    def lost(self, member):
        """The rows that were committed and that this member does not have."""
        committed = set(self.committed)
        return sorted(committed - set(map(int, self.sql("SELECT * FROM written", member) or [])))

    def said(self):
        logs = [f"\n--- {member.name}:\n{member.log.read_text(errors='replace')[-3000:]}" for member in self.members]
        return f"\nthe last refusal of PostgreSQL: {self.refusal}{''.join(logs)}"


def wait_for(what, holds):
    """Waits until `holds` returns something true, prints how long that took, and returns it."""
    began = time.monotonic()
    while not (found := holds()):
        if time.monotonic() - began > COMES_WITHIN_S:
            raise ClusterError(f"it did not come about within {COMES_WITHIN_S} s that {what}")
        time.sleep(LOOK_EVERY_S)
    print(f"        {what}, after {time.monotonic() - began:.1f} s", flush=True)
    return found


def leader_of(store):
    """The index of the leader."""
    api = Api(store.endpoints()[0])
    leader = api.ask("maintenance/status")["leader"]
    urls = next(member["clientURLs"] for member in api.ask("cluster/member/list")["members"] if member["ID"] == leader)
    return store.endpoints().index(urls[0].removeprefix("http://"))


def renewals(api):
    """The number of times that the primary has written its status, which it does after it has renewed its lease."""
    return int(api.ask("kv/range", key=text("/service/quorate/status")).get("kvs", [{"version": 0}])[0]["version"])


def primary_dies(tally, database):
    case = "kill -9 of the primary"
    first = wait_for("there is one primary", database.primary)
    database.writes_go_on()
    first.kill()
    began = time.monotonic()
    second = wait_for(f"another member is the primary, once {first.name} was killed", database.primary)
    tally.check(case, "another member takes over in time", time.monotonic() - began < 2 * TTL_S, True)
    database.writes_go_on()
    tally.check(case, f"none of {len(database.committed)} committed rows is lost", database.lost(second), [])
    first.start()
    wait_for(f"{first.name} is a replica with all rows", lambda: database.is_complete() and not database.lost(first))


def store_leader_dies(tally, database, store):
    case = "kill -9 of the store's leader"
    before = wait_for("there is one primary", database.primary)
    leader = leader_of(store)
    api = Api(store.endpoints()[leader - 1])
    renewed = wait_for("the primary has renewed its lease", lambda: renewals(api))
    os.kill(store.pids()[leader], signal.SIGKILL)
    began = time.monotonic()
    database.writes_go_on()
    tally.check(case, "writes go on within the time to live", time.monotonic() - began < TTL_S, True)
    wait_for("the primary has renewed its lease again and again", lambda: renewals(api) >= renewed + 3)
    database.writes_go_on()
    after = wait_for("there is one primary", database.primary)
    print(f"        the primary was {before.name} and is {after.name}")
    tally.check(case, f"none of {len(database.committed)} committed rows is lost", database.lost(after), [])


def ask(tally, database, store):
    wait_for("one member is the primary, and one of the replicas in sync", database.is_complete)
    wait_for("a table is made", lambda: database.sql("CREATE TABLE written (number int PRIMARY KEY)") is not None)
    database.writer.start()
    primary_dies(tally, database)
    store_leader_dies(tally, database, store)
    seen = (database.onlooker.is_alive(), database.two_at_once)
    tally.check("always", f"no two primaries in {database.looks} looks", seen, (True, []))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("binary", nargs="?", help="the binary `quorate` whose `up` is the store")
    target.add_argument("--against-etcd", action="store_true", help="three etcds are the store instead")
    args = parser.parse_args()
    stop_when_terminated()
    tally = Tally()
    with tempfile.TemporaryDirectory(prefix="quorate-patroni-") as temporary:
        home = Path(temporary)
        directory = home / "store"
        store = EtcdCluster(directory, NODES) if args.against_etcd else QuorateCluster(args.binary, directory, NODES)
        with store, Database(home, store) as database:
            try:
                ask(tally, database, store)
            except ClusterError as error:
                raise ClusterError(f"{error}{database.said()}") from error
            if tally.failed:
                print(database.said())
    print(f"{tally.passed} passed, {tally.failed} failed")
    return tally.failed > 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ClusterError, subprocess.SubprocessError) as error:
        sys.exit(f"patroni.py: {error}")
