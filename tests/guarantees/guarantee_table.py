"""All columns on one cluster, and what a row can do with them."""

import json
import re
import time
from contextlib import closing, contextmanager

from clusters import FOUR_SHARDS, broker_count, http
from disks import open_deleted_files
from doctor_findings import await_findings
from guarantee_clients import Client, NotYet
from guarantee_columns import COLUMNS, EtcdKeys, EtcdShards, EventualKeys
from kafka_connection import SECRET
from nodes import KAFKA_PORT_OFFSET
from steady_load import load

ALL_APIS = (*FOUR_SHARDS, "--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET), "--consul")
# A cluster keeps etcd's keys either in root or in shards. The second layout also has two event loops.
LAYOUTS = {"root": (), "shards": ("--shards", "2", "--event-loops", "2")}
# The cells that do not apply, by layout. Each row runs in both layouts, and so fills every cell.
NOT_APPLICABLE = {
    "root": {EtcdShards: "root has all etcd keys of this cluster"},
    "shards": {EtcdKeys: "root has no etcd keys once they are in shards"},
}
STATES = ("unavailable", "under_replicated")
# It keeps the load small enough for the readers. No verdict depends on it.
PAUSE_BETWEEN_WRITES_S = 0.05


class Table:
    def __init__(self, cluster, layout):
        self.cluster, self.layout, self.arguments = cluster, layout, (*ALL_APIS, *LAYOUTS[layout])
        self.columns, self.user = {}, None
        # A row may give the cluster an earlier binary.
        self.binary = cluster.binary
        # The findings of `quorate doctor` that rightly outlast the row.
        self.lasting_findings = []

    def __getitem__(self, kind):
        return self.columns[kind]

    def start(self, count=3, arguments=(), environment=lambda _: {}):
        """Starts so many voters, with a replica of all data on each. Returns them."""
        self.cluster.start(count, (*self.arguments, *arguments), environment)
        return self.fill(count)

    def fill(self, replicas):
        """Creates the columns on the running nodes, and writes their first entries. Returns the nodes."""
        nodes = self.cluster.nodes
        self.cluster.until("all brokers are known", lambda: all(broker_count(node) == len(nodes) for node in nodes))
        if len(nodes) == 3:
            self.cluster.await_balance()
        self.add_columns(replicas)
        self.write(nodes)
        self.ask(nodes[0], "the keyspaces are listed", self.check_keyspaces)
        self.await_health(nodes[:1])
        return nodes

    def add_columns(self, replicas):
        """Creates the missing columns that the first node's version has."""
        nodes = self.cluster.nodes
        known = nodes[0].metric("quorate_feature_level_known")
        for kind in COLUMNS:
            if reason := NOT_APPLICABLE[self.layout].get(kind):
                print(f"{kind.__name__} does not apply: {reason}")
            elif kind not in self.columns and kind.level <= known:
                self.columns[kind] = column = kind(self.cluster, replicas)
                self.ask(nodes[0], f"{column.name} is created", column.create)

    def client(self, node):
        return self.cluster.cleanup.enter_context(closing(Client(node, self.user)))

    def ask(self, node, what, attempt):
        with closing(Client(node, self.user)) as client:
            return client.patiently(what, attempt)

    def command(self, node, *words):
        """Repeats a command of the binary until it succeeds. Returns its output."""
        return self.ask(node, f"{words} succeeds", lambda it: it.command(*words))

    def lead_root(self, node):
        # Only the present leader accepts the command.
        self.cluster.until(f"{node.name} leads root", lambda: any(it.command("move-leader", node.name) for it in self.cluster.nodes))

    def write(self, nodes):
        """Writes an entry of each column through each of these nodes."""
        self._for_each_cell(nodes, lambda column, client: column.write(client))

    def check(self, nodes):
        """Reads each column through each of these nodes."""
        self._for_each_cell(nodes, lambda column, client: column.check(client))

    def serves(self, nodes, down=()):
        """These nodes take writes and have all data, and the tools of an operator say so."""
        self.write(nodes)
        self.check(nodes)
        self.await_health(nodes, down)

    @contextmanager
    def load(self, node):
        """Writes all columns through a node. Yields a function that waits for progress, and the errors of the clients."""
        errors = []

        def writer(column):
            client = self.client(node)
            client.errors = errors

            def step(_):
                column.write(client)
                time.sleep(PAUSE_BETWEEN_WRITES_S)

            return step

        with load(self.cluster, [writer(column) for column in self.columns.values()]) as await_progress:
            await_progress()
            yield await_progress, errors

    def await_health(self, nodes, down=()):
        """The row "health": no tool calls a shard unavailable, and all name the same shards, which lack the members in `down`."""
        names = {node.name for node in down}

        def agrees(client):
            report = client.post("/console/api/report")
            if report["keyspaces"] is None:
                raise NotYet("there is no survey")
            # A new ring becomes complete only while all its members answer, so no row may begin before that.
            if EventualKeys in self.columns and "eventual" not in {it["name"] for it in report["keyspaces"]}:
                raise NotYet("the survey is older than the eventual keys")
            said = {"console": in_console(report), "status": in_status(client), "metrics": in_metrics(client.node)}
            if not said["console"] == said["status"] == said["metrics"] or any(state == "unavailable" for state, _ in said["status"]):
                raise NotYet(said)
            missing = {it for keyspace in report["keyspaces"] for shard in keyspace["under_replicated"] for it in shard["missing"]}
            if {it["name"] for it in report["members"] if it["id"] in missing} != names or bool(said["status"]) != bool(names):
                raise NotYet(report["keyspaces"])

        for node in nodes:
            self.ask(node, f"status, metrics and console miss only {sorted(names)}", agrees)

    def doctor_finds(self, node, expected, ignored=()):
        """`quorate doctor` names these kinds of findings, each on its nodes. If none is expected, it is silent."""
        login = [f"--user={self.user}:{SECRET}"] if self.user else []
        return await_findings(self.binary, node, expected, *login, *(f"--ignore={kind}" for kind in ignored))

    def await_no_deleted_file(self):
        """No node keeps a deleted file open. A reader may hold one for a moment."""

        def has_none(client):
            if files := open_deleted_files(client.node):
                raise NotYet(files)

        for node in self.cluster.nodes:
            self.ask(node, f"{node.name} has no deleted file open", has_none)

    def check_keyspaces(self, client):
        """Each keyspace that the cluster lists has a column."""
        listed = json.loads(client.command("shards", "topology", "--json"))["keyspaces"] + client.post("/v3/shards/health")["keyspaces"]
        unknown = {it["name"] for it in listed} - {name for column in self.columns.values() for name in column.keyspaces}
        assert not unknown, f"add a column for {unknown} to guarantee_columns.py"

    def _for_each_cell(self, nodes, action):
        for node in nodes:
            with closing(Client(node, self.user)) as client:
                for column in self.columns.values():
                    action(column, client)


def in_console(report):
    """The state and id of each unhealthy shard."""
    return {(state, int(shard["id"])) for keyspace in report["keyspaces"] for state in STATES for shard in keyspace[state]}


def in_status(client):
    rows = json.loads(client.command("status", "--json"))
    (own,) = (row for row in rows if row["endpoint"].endswith(f":{client.node.port}"))
    return {(state, shard["id"]) for state in STATES for shard in own[f"{state}_shards"]}


def in_metrics(node):
    series = re.findall(r'^quorate_shard_unhealthy{.*shard="(\d+)",state="(\w+)"} 1', http(node, "/metrics")[1], re.MULTILINE)
    return {(state, int(shard)) for shard, state in series}
