"""docs/reference/metrics.md lists every metric. `QUORATE_RECORD=1` writes the list again."""

import os
import re
import subprocess
from contextlib import closing
from pathlib import Path

from clusters import http
from kafka_connection import Connection
from local_cluster import free_base_port

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "reference" / "metrics.md"
QUEUE_LINE = re.compile(r"^(?:# \w+ )?quorate_task.*\n", re.MULTILINE)
HEADER = "| metric | type | labels | meaning |\n|---|---|---|---|\n"


def families(text):
    """The type, help text and labels of each family that has a sample."""
    found = {}
    for block in text.split("# HELP ")[1:]:
        help_line, type_line, *samples = block.splitlines()
        name, meaning = help_line.split(" ", 1)
        if samples:
            labels = sorted(set(re.findall(r'[{,](\w+)="', samples[0])) - {"le"})
            found[name] = (type_line.split()[-1], ", ".join(f"`{label}`" for label in labels), meaning)
    return found


def names_in_source():
    """These include the metrics that need a setting which this test lacks."""
    places = ["cluster/admin/src/metrics/*.rs", "*/api/src/admin.rs", "*/api/src/admin/*.rs"]
    sources = [path for place in places for path in (ROOT / "crates").glob(place)]
    # tests/archive/test_standby_reads.py checks those of a standby.
    pattern = r'"((?:etcd|quorate|process|grpc_server)_(?!standby_)[a-z_]+)"'
    return {name for path in sources for name in re.findall(pattern, path.read_text())}


def commit_in_many_groups(node):
    """The node coordinates some of these groups, and then reports their lag."""
    with closing(Connection(node.kafka_port)) as broker:
        for number in range(32):
            broker.ask("OffsetCommit", 8, GroupId=f"group{number}", Topics=[{"Name": "changes", "Partitions": [{}]}])
    return "quorate_kafka_group_lag{" in http(node, "/metrics")[1]


def queue_metrics(cluster):
    """The lines about a queue, from the node that leads its shard."""
    with closing(cluster.connect(cluster.nodes[0])) as client:
        client.ask("TASK.ADD", "queue", "task", "")
    texts = (http(node, "/metrics")[1] for node in cluster.nodes)
    return "".join(QUEUE_LINE.findall(next((text for text in texts if "quorate_tasks{" in text), "")))


def test_the_page_lists_all_metrics(cluster):
    quotas = ["--quota-backend-bytes", "1000000000", "--redis-quota-bytes", "1000000000"]
    apis = ["--redis", "--redis-shards", "6", "--kafka", "--kafka-port-offset", "6", "--consul"]
    dns = {"QUORATE_LISTEN_DNS": f"127.0.0.1:{free_base_port(1) + 7}"}
    for words in (["authority"], ["node", "n1", "127.0.0.1"]):
        subprocess.run([cluster.binary, "cert", *words, f"--dir={cluster.directory}"], check=True)
    apis += [f"--cert-file={cluster.directory}/node-n1.pem", f"--key-file={cluster.directory}/node-n1.key"]
    apis += [f"--backup-url={cluster.directory}/archive"]
    node, _, lost = cluster.start(3, [*apis, "--shards", "1", *quotas], lambda index: {} if index else dns)
    cluster.until("a key is written", lambda: node.command("put", "key", "value"))
    cluster.until("the keys are in shards", lambda: node.metric("quorate_etcd_shards ") > 0)
    feed = "feed", "create", "--keyspace", "redis", "--prefix", "", "--topic", "changes"
    cluster.until("there is a feed", lambda: node.command(*feed) or "changes" in (node.command("feed", "list") or ""))
    # A family can be without a sample at any moment, so each is taken from a scrape in which it has one.
    found, announced = {}, set()

    def missing_from(text):
        found.update(families(text))
        announced.update(re.findall(r"^# HELP (\w+)", text, re.MULTILINE))
        return sorted(announced - set(found))

    cluster.until("each metric of a queue has a sample", lambda: not missing_from(queue_metrics(cluster)) and bool(found))
    cluster.until("there is an archive", lambda: node.metric("quorate_backup_interval_seconds") > 0)
    lost.kill()
    cluster.until("a group has a lag", lambda: commit_in_many_groups(node))
    expected = {"quorate_shard_unhealthy", "quorate_feed_lag", "quorate_kafka_group_lag", "quorate_backup_age_seconds"}
    announced.update(expected)
    cluster.until("each family has a sample", lambda: not missing_from(QUEUE_LINE.sub("", http(node, "/metrics")[1])))
    assert [name for name in names_in_source() if not {name, f"{name}_total"} & set(found)] == []

    table = HEADER + "".join(f"| `{name}` | {' | '.join(row)} |\n" for name, row in sorted(found.items()))
    page = PAGE.read_text().partition(HEADER)[0] + table
    if os.environ.get("QUORATE_RECORD"):
        PAGE.write_text(page)
    assert PAGE.read_text() == page, "run this test with QUORATE_RECORD=1, and review the difference"
