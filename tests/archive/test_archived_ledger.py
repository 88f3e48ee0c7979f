"""The columns of the guarantees, archived to a real S3 server under faults of the cluster and of that server."""

import json
import random
import runpy
import subprocess
import time
from contextlib import suppress
from functools import partial

import pytest
from clusters import NO_ELECTIONS
from disks import data_directory
from guarantee_columns import Feeds
from guarantee_table import LAYOUTS, Table
from local_cluster import ROOT
from restore_points import next_point, restore_point
from restoring import at, ranges, run
from s3_relay import busy_and_far

pytestmark = pytest.mark.full

MIB = 1 << 20
POINTS = 10
# Cluster time is a sum of readings in whole milliseconds.
ROUNDING_MS = 5
OUTAGE_S, SCRAPE_EVERY_S, MIB_PER_SCRAPE = 300, 15, 48


class TimedLedger:
    """Notes when each write of a column began, and when it was acknowledged."""

    def __init__(self, column):
        self.column, self.times = column, dict.fromkeys(column.acknowledged, (0, 0))
        self.untimed_write, column.write = column.write, self.write

    def write(self, client):
        began = now_ms()
        self.untimed_write(client)
        self.times[max(self.column.acknowledged)] = began, now_ms()

    def expect(self, point):
        """The column must have the writes from before the point's start, and may have only those that began by its end."""
        self.column.acknowledged = {it for it, (_, ended) in self.times.items() if ended < point["start_ms"] - ROUNDING_MS}
        self.column.uncertain = {it for it, (began, _) in self.times.items() if began <= point["end_ms"] + ROUNDING_MS}


def now_ms():
    return time.time() * 1000


def listing(cluster, url):
    return json.loads(run(cluster, "backup", "list", url, "--limit=0", "--json").stdout)


def kill(table, nodes, meanwhile):
    table.lead_root(nodes[0])
    for node in nodes:
        node.kill()
    meanwhile()
    for node in nodes:
        node.start()
    for node in nodes:
        table.cluster.await_ready(node)


def split(table, node):
    def is_split():
        for shard in node.shards()[:1]:
            node.command("shards", "split", str(shard["id"]), "--at", "2000")
        node.command("shards", "split", "--before", "!/2")
        return (len(node.shards()), len(ranges(node))) == (5, 3 if table.layout == "shards" else 0)

    table.cluster.until("the shards are split", is_split)


def move(table, node):
    """Moves the leader's replica of a Redis shard to the member that has none."""
    members, sources = {it.member_id() for it in table.cluster.nodes}, []

    def has_moved():
        for shard in node.shards()[-1:]:
            if shard["leader"] in shard["members"] and not shard["is_moving"]:
                sources.append(shard["leader"])
                if sources[0] not in shard["members"]:
                    return True
                (target,) = members - set(shard["members"])
                node.command("shards", "move", str(shard["id"]), "--from", f"{sources[0]:x}", "--to", f"{target:x}")
        return False

    table.cluster.until("the replica has moved", has_moved)


def is_within_the_bound(point):
    """A point promises all writes if it lacks no partition, and the eventual keys of fewer than W = 2 members."""
    return [it.split()[0] for it in point["warnings"]] in ([], ["member"])


@pytest.mark.parametrize(("layout", "is_busy"), [*((it, False) for it in LAYOUTS), ("shards", True)])
def test_random_points_have_exactly_the_writes_of_their_moment(relay, cluster, layout, is_busy):
    table, url = Table(cluster, layout), relay.url()
    if is_busy:
        relay.rule = busy_and_far
    first, second, _ = cluster.start(3, table.arguments)
    table.command(first, "shards", "placement", "--replicas", 3)
    cluster.await_ready(cluster.add_data_node())
    nodes = table.fill(3)
    ledgers = [TimedLedger(column) for column in table.columns.values()]

    def newest():
        return json.loads(table.command(first, "backup", "status", "--json"))["newest_start_ms"]

    def await_any_point():
        since = now_ms()
        cluster.until("the archive goes on without a member", lambda: newest() > since)

    with table.load(first) as (await_progress, _):
        table.command(first, "backup", "set", url, "--interval=300ms")
        for fault in (
            partial(kill, table, [second], await_any_point),
            partial(split, table, first),
            partial(move, table, first),
            partial(kill, table, nodes, lambda: None),
        ):
            next_point(cluster, url)
            fault()
            await_progress()
        for _ in range(POINTS):
            next_point(cluster, url)
        points = list(filter(is_within_the_bound, listing(cluster, url)["points"]))
        await_progress()
    run(cluster, "backup", "verify", url)
    assert bool(relay.refused) == is_busy

    # One point from each tenth of the run.
    for tenth in range(POINTS):
        point = random.choice(points[len(points) * tenth // POINTS : len(points) * (tenth + 1) // POINTS])
        print("restoring", point)
        run(cluster, "backup", "drill", url, f"--point={point['point']}")
        restore_point(cluster, url, random.choice((2, 3)), table.arguments, f"--point={point['point']}")
        for ledger in ledgers:
            ledger.expect(point)
        table[Feeds].write(table.client(cluster.nodes[0]))
        table.check(cluster.nodes[-1:])


def disk_bytes(node):
    total = 0
    for path in data_directory(node).rglob("*"):
        with suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def check_alert(directory, scrapes):
    """Has Prometheus evaluate the shipped rules on the scrapes. The alert must fire at the last but one, and end at the last."""
    promtool = runpy.run_path(str(ROOT / "tests/deploy/check.py"))["promtool"]() or pytest.skip("there is no promtool")
    series = [{"series": name, "values": " ".join(str(it[name]) for it in scrapes)} for name in scrapes[0]]
    firing, every = 'count(ALERTS{alertname="QuorateBackupLate", alertstate="firing"})', f"{SCRAPE_EVERY_S}s"
    checks = [
        {"expr": firing, "eval_time": f"{(len(scrapes) - back) * SCRAPE_EVERY_S}s", "exp_samples": samples}
        for back, samples in ((2, [{"labels": "{}", "value": 1}]), (1, []))
    ]
    test = {"interval": every, "input_series": series, "promql_expr_test": checks}
    file, rules = directory / "alert.yml", ROOT / "deploy/prometheus/quorate.rules.yml"
    file.write_text(json.dumps({"rule_files": [str(rules)], "evaluation_interval": every, "tests": [test]}))
    subprocess.run([promtool, "test", "rules", file], check=True)


def test_a_store_that_is_down_for_five_minutes_costs_only_a_gap(s3, cluster):
    table, url = Table(cluster, "shards"), s3.url()
    nodes = table.start(3, (*NO_ELECTIONS, "--memory=512MiB"))
    client, value = table.client(nodes[0]), random.randbytes(MIB)
    table.command(nodes[0], "backup", "set", url)
    next_point(cluster, url)

    def scrape():
        names = "quorate_backup_age_seconds", "quorate_backup_interval_seconds"
        return {f'{name}{{job="quorate", instance="{node.name}"}}': node.metric(name) for node in nodes for name in names}

    s3.stop()
    scrapes, sizes = [scrape()], [disk_bytes(node) for node in nodes]
    for _ in range(OUTAGE_S // SCRAPE_EVERY_S):
        for column in table.columns.values():
            column.write(client)
        for _ in range(MIB_PER_SCRAPE):
            client.redis(("SET", "overwritten", value))
            time.sleep(SCRAPE_EVERY_S / MIB_PER_SCRAPE)
        scrapes.append(scrape())
    assert client.errors == []
    # A node that kept the changes for the archive would have grown by all that was written.
    bound = 0.75 * OUTAGE_S / SCRAPE_EVERY_S * MIB_PER_SCRAPE * MIB
    cluster.until("the disks are bounded", lambda: all(disk_bytes(node) - size < bound for node, size in zip(nodes, sizes)))
    assert "backup is late" in cluster.status()
    assert "error: " in run(cluster, "backup", "status", "--check", *at(nodes[1]), code=1).stdout
    assert client.post("/console/api/report")["backup"]["is_late"]

    s3.start()
    point = next_point(cluster, url)
    cluster.until("all nodes know a new point", lambda: max(scrape().values()) < 30)
    scrapes.append(scrape())
    before, after, *_ = listing(cluster, url)["periods"]
    in_gap = after["first"]["end_ms"] - 1
    print(f"the gap has {in_gap - before['last']['end_ms']} ms")
    assert "in a gap" in run(cluster, "backup", "restore", url, f"--at={in_gap}", "--dry-run", code=1).stderr
    run(cluster, "backup", "verify", url)
    restore_point(cluster, url, 3, table.arguments, f"--point={point['point']}")
    table.check(cluster.nodes[:1])
    check_alert(cluster.directory, scrapes)
