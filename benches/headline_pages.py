"""Writes the results of headline.py into the pages, between the lines `<!-- headline: NAME -->` and `<!-- end -->`."""

import contextlib
import math
import re
import statistics
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from headline_charts import bar_chart, shown

MAIN, KAFKA, SERVICES = (f"docs/{folder}/performance.md" for folder in ("reference", "kafka", "services"))
PAGES = ["README.md", MAIN, KAFKA, SERVICES]
BLOCK = re.compile(r"(<!-- headline: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)
INCOMPLETE = "**This measurement failed before its end**, so rounds or rows are missing."
NOT_MEASURED = "These figures have not been measured for this build."
# The profile of the binary that tools/release.py has trained.
SHIPPED = "dist"
# Runs differ by about this factor, so a smaller difference is a tie.
TIE = 1.1

Results = dict[str, Any]


class Row(NamedTuple):
    """A figure. With a `headline`, it is in the README too, and with a `bar` in its table's chart."""

    label: str
    figure: str
    headline: str = ""
    bar: str = ""

    def is_rate(self) -> bool:
        return self.figure.endswith(("ops_per_s", "MB/s"))


class Table(NamedTuple):
    """The ratio is that of the first two systems. `chart` is a chart's title.

    The caption may name the part's sizes and peers. A line of it is left out if the saved results lack a size that it names.
    """

    part: str
    link: str
    systems: list[str]
    caption: str
    rows: list[Row]
    chart: str = ""


def paced_rows(api: str) -> list[Row]:
    return [
        Row("10 % writes: p99, ms", f"{api}, 10: p99_ms"),
        Row("10 % writes: CPU for an operation, µs", f"{api}, 10: server_cpu_us_per_op"),
        Row("only writes: p99, ms", f"{api}, 100: p99_ms", "p99 of writes at a fixed rate, five nodes"),
        Row("only writes: CPU for an operation, µs", f"{api}, 100: server_cpu_us_per_op", "CPU time for these writes"),
    ]


def flood_rows(batch: str) -> list[Row]:
    name, case = f"batches of {batch}", f"1 KiB in batches of {batch}"
    return [
        Row(f"{name}: MB a second", f"{case}: MB/s", f"bytes a second in {name}", name),
        Row(f"{name}: CPU for a MB, ms", f"{case}: servers' CPU, ms for a MB"),
        Row(f"{name}: bytes written for a byte", f"{case}: bytes written for a byte", f"bytes written to disk for {name}" * (batch == "1 MB")),
    ]


ETCD, VALKEY = ["Quorate", "etcd"], ["Quorate", "Valkey"]
FLOOR = ["Quorate", "the floor"]
PACED = "{rate:,} operations a second for {seconds} s, on {keys:,} keys.\nQuorate's figures for only writes are medians of {rounds} rounds."
TABLES = {
    "etcd": Table(
        "etcd", f"{MAIN}#puts-and-reads-beside-etcd", ETCD,
        "Beside etcd {etcd}, with {clients:,} clients and {keys:,} keys. A round takes {seconds} s.",
        [
            Row("puts a second", "put: ops_per_s", "puts a second, many clients, three nodes", "puts"),
            Row("CPU for a put, µs", "put: server_cpu_us_per_op"),
            Row("linearizable reads a second", "read: ops_per_s", bar="linearizable reads"),
            Row("CPU for a read, µs", "read: server_cpu_us_per_op"),
            Row("a single client's put at the leader: p50, ms", "one client: p50_ms"),
            Row("a single client's transaction, with `--shards 4`: p50, ms", "shards: p50_ms", "time for a transaction, with `--shards 4`"),
        ],
        "Three nodes: operations a second",
    ),
    "five-etcd": Table("five-nodes", f"{MAIN}#five-nodes-at-a-fixed-rate", ETCD, "The etcd API beside etcd {etcd}: " + PACED, paced_rows("etcd")),
    "failover": Table(
        "failover", f"{MAIN}#when-a-node-dies", ETCD, "Beside etcd {etcd}. The figures are medians of {rounds} rounds.",
        [Row("gap after `kill -9`, ms", "SIGKILL"), Row("gap after `SIGSTOP`, ms", "SIGSTOP", "outage when the leader goes silent")],
    ),
    "memory-etcd": Table(
        "memory", f"{MAIN}#memory", ETCD, "Three nodes beside etcd {etcd}, before and right after they get {etcd_keys:,} keys.",
        [Row("an empty node, MiB", "empty_mib"), Row("a filled node, MiB", "filled_mib", "memory of a filled node")],
    ),
    "redis": Table(
        "redis", f"{MAIN}#the-redis-api-beside-valkey", VALKEY,
        "Operations a second beside Valkey {Valkey}, on {keys:,} keys.\n"
        "The rows for four shards have {sharded_keys:,} keys. The generator is `quorate bench`, and the values are random.\n"
        "Each case has one round of {seconds} s.",
        [
            Row("one shard: `SET`", "1, SET, no pipeline: ops_per_s", "`SET`s a second, one node", "SET"),
            Row("one shard: `GET`", "1, GET, no pipeline: ops_per_s", bar="GET"),
            Row("one shard: pipelined `SET`", "1, SET, pipelines of 16: ops_per_s", bar="pipelined SET"),
            Row("one shard: pipelined `GET`", "1, GET, pipelines of 16: ops_per_s", "pipelined `GET`s a second", "pipelined GET"),
            Row("four shards: pipelined `SET`", "4, SET, pipelines of 16: ops_per_s", "pipelined `SET`s a second, four shards"),
            Row("four shards: pipelined `GET`", "4, GET, pipelines of 16: ops_per_s"),
        ],
        "One node with one shard: operations a second",
    ),
    "redis-keys": Table(
        "redis", f"{MAIN}#the-redis-api-beside-valkey", ["Quorate", "a tenth of the keys"],
        "The same node with {keys:,} keys, and before that with a tenth of them.",
        [Row("CPU for a pipelined `GET`, µs", "1, GET, pipelines of 16: server_cpu_us_per_op")],
    ),
    "five-redis": Table(
        "five-nodes", f"{MAIN}#five-nodes-at-a-fixed-rate", VALKEY, "The Redis API beside Valkey {Valkey}: " + PACED, paced_rows("Redis")
    ),
    "floor": Table(
        "five-nodes", f"{MAIN}#the-floor", FLOOR, "The same rounds of Quorate, and the floor's rounds between them.",
        [Row(f"{api} API, {row.label}", row.figure) for api in ("Redis", "etcd") for row in paced_rows(api)],
    ),
    "idle": Table(
        "idle", f"{MAIN}#idle-nodes", ["Quorate"], "The five nodes of `quorate up` serve all APIs, and get no request for {seconds} s.",
        [Row("CPU of all nodes, in cores", "cores")],
    ),
    "cargo-up": Table(
        "cargo-up", f"{MAIN}#the-build", ["`cargo up`", "`dist`"], "Five nodes take writes at full speed, in rounds of {seconds} s.",
        [
            Row("etcd API: puts a second", "etcd: ops_per_s"),
            Row("etcd API: CPU for a put, µs", "etcd: server_cpu_us_per_op"),
            Row("Redis API: `SET`s a second", "Redis: ops_per_s"),
            Row("Redis API: CPU for a `SET`, µs", "Redis: server_cpu_us_per_op"),
        ],
    ),
    "memory-redis": Table(
        "memory", f"{MAIN}#memory", VALKEY,
        "One node beside Valkey {Valkey}, while it gets {keys:,} hashes of ten fields.\n"
        "Both have got {first_keys:,} hashes before, so their buffers do not count.",
        [Row("growth for a hash, bytes", "hash_bytes", "memory for a small hash")],
    ),
    "bullmq": Table(
        "bullmq", f"{MAIN}#bullmq", ["four shards", "one shard"],
        "BullMQ {BullMQ} adds {jobs:,} jobs and works them off, {clients} at a time.\nIt repeats that for {seconds} s.",
        [Row("CPU for a job, µs", "job_us")],
    ),
    "cache": Table(
        "cache", f"{MAIN}#bytes-written", ["Quorate"], "A full cache of {cache_mib} MiB gets three times its size in new keys.",
        [Row("bytes written for a byte of the values", "written")],
    ),
    "kafka": Table(
        "kafka", KAFKA, ["Quorate", "Kafka", "Kafka, flushing"],
        "Beside Kafka {Kafka}. Each case has one round of {seconds} s, with records of 1 KiB.",
        [
            *flood_rows("16 KiB"),
            *flood_rows("1 MB"),
            Row("batches of 1 MB: memory of a node, MiB", "1 KiB in batches of 1 MB: memory of a node, MiB"),
            Row("gap after `kill -9` of a leader, s", "kill -9 of a leader: longest gap at the consumer, s", "outage when a leader is killed"),
        ],
        "Three nodes: produced MB a second",
    ),
    "consul": Table(
        "consul", SERVICES, ["Quorate", "Consul", "Consul with its agents"],
        "Beside Consul {Consul} with {agents} agents, for {instances:,} instances. Renewing and changing take {seconds} s each.",
        [
            Row("registering all instances, s", "registering: time, s", "time to register instances"),
            Row("CPU for a registration, ms", "registering: CPU, ms for an instance"),
            Row("CPU for a renewal, ms", "renewing: CPU, ms for a renewal", "servers' CPU time to renew a TTL check"),
            Row("CPU for a change, ms", "changing: CPU, ms for a change"),
            Row("time until a change is seen: p50, ms", "changing: time until it is seen, p50, ms"),
            Row("peak memory of a server, MiB", "memory of a server: peak, MiB"),
        ],
    ),
}


def medians(results: Results, table: Table, figure: str) -> dict[str, float]:
    """The median of each system that has this figure. An overloaded run has an infinite latency."""
    rounds = results["parts"][table.part]["figures"].get(figure, {})
    return {it: statistics.median(math.inf if value is None else value for value in rounds[it]) for it in table.systems if it in rounds}


def failed_operations(results: Results, table: Table, row: Row) -> dict[str, float]:
    """The systems with failed operations in the row's case, and how many failed in all rounds together."""
    rounds = results["parts"][table.part]["figures"].get(f"{row.figure.partition(':')[0]}: errors", {})
    return {it: sum(rounds[it]) for it in table.systems if any(rounds.get(it, []))}


def ratio(table: Table, values: dict[str, float]) -> str:
    ours, theirs = (values.get(system, 0) for system in table.systems[:2])
    if not (0 < ours < math.inf and 0 < theirs < math.inf):
        return "–"
    return f"{ours / theirs:.2f}" if ours / theirs >= 0.1 else f"{ours / theirs:.2g}"


def verdict(ours: float, theirs: float, is_rate: bool) -> str:
    if max(ours, theirs) <= TIE * min(ours, theirs):
        return "tie"
    return "win" if (ours > theirs) == is_rate else "**loss**"


def markdown(header: Sequence[str], alignment: str, rows: Iterable[Sequence[str]]) -> str:
    first, *others = (f"| {' | '.join(cells)} |" for cells in (header, *rows))
    return "\n".join([first, alignment, *others])


def caption(table: Table, part: dict[str, Any]) -> str:
    lines = []
    for line in table.caption.splitlines():
        with contextlib.suppress(KeyError):
            lines.append(line.format(**part["sizes"], **part["peers"]))
    if table.part == "kafka":
        lines.append(warm_up(part))
    return "\n".join(lines if part.get("is_complete", True) else [*lines, INCOMPLETE])


def warm_up(part: dict[str, Any]) -> str:
    """Says whether Kafka was warm. Results without these figures had a warm-up of a fixed length."""
    [seconds] = part["figures"].get("warm-up: time, s", {}).get("Kafka", [part["sizes"]["warm_up"]])
    if part["figures"].get("warm-up: CPU time had stopped falling, 1 or 0") == {"Kafka": [1]}:
        return f"Kafka was warmed up for {seconds:.0f} s, until its CPU time had stopped falling."
    return f"**Kafka may still have been compiling** after its warm-up of {seconds:.0f} s, which favours Quorate."


def figures(results: Results, name: str) -> str:
    """A table with its caption, the operations that failed, and its chart. A row needs results of the systems that it compares."""
    table = TABLES[name]
    if not (part := results["parts"].get(table.part)):
        return NOT_MEASURED
    header = ["figure", *table.systems, *(f"ratio to {peer}" for peer in table.systems[1:2])]
    rows = []
    # The rows of one case have the same failures.
    failures: dict[str, list[str]] = {}
    for row in table.rows:
        values = medians(results, table, row.figure)
        if any(system not in values for system in table.systems[:2]):
            continue
        cells = [shown(values[system]) if system in values else "–" for system in table.systems]
        rows.append([row.label, *cells, *([ratio(table, values)] if len(cells) > 1 else [])])
        case, counts = row.label.partition(":")[0], failed_operations(results, table, row)
        notes = [f"With {case}, {count:,.0f} operations of {it} failed or were never sent." for it, count in counts.items()]
        failures.setdefault(row.figure.partition(":")[0], notes)
    if not rows:
        return NOT_MEASURED
    text = [caption(table, part), markdown(header, "|---|" + "--:|" * (len(header) - 1), rows)]
    text += [note for notes in failures.values() for note in notes]
    if table.chart:
        text.append(f"![{table.chart}](../images/speed-{name}.svg)")
    return "\n\n".join(text)


def outcome(results: Results, table: Table, row: Row) -> str:
    """The verdict of a row. Quorate neither wins nor ties with failed operations."""
    ours, peer = table.systems[:2]
    values, failed = medians(results, table, row.figure), failed_operations(results, table, row)
    if ours in failed:
        return "none: operations of both failed" if peer in failed else f"**loss**: operations of {ours} failed"
    note = f"; operations of {peer} failed" if peer in failed else ""
    return verdict(values[ours], values[peer], row.is_rate()) + note


def wins_and_losses(results: Results) -> str:
    rows = []
    for table in (table for table in TABLES.values() if table.part in results["parts"]):
        for row in table.rows:
            values = medians(results, table, row.figure)
            if row.headline and all(system in values for system in table.systems[:2]):
                peer = table.systems[1]
                beside = f"[{peer} {results['parts'][table.part]['peers'][peer]}]({table.link})"
                rows.append([beside, row.headline, ratio(table, values), outcome(results, table, row)])
    return markdown(["beside", "figure", "Quorate ÷ peer", "result"], "|---|---|--:|---|", rows)


def slowdown(results: Results) -> str:
    """The README's sentence about the binary of `cargo up`."""
    table = TABLES["cargo-up"]
    if not results["parts"].get(table.part, {}).get("is_complete"):
        return "The binary of `cargo up` is slower than the one that is shipped."
    etcd, redis = (ratio(table, medians(results, table, f"{api}: server_cpu_us_per_op")) for api in ("etcd", "Redis"))
    return (f"For an etcd put, the binary of `cargo up` takes [{etcd} times the CPU time]({table.link}) of the one that is shipped.\n"
            f"For a Redis `SET`, it takes {redis} times as much.")


def other_build(results: Results) -> str:
    """A warning to add to the figures, unless they are those of the binary that is shipped."""
    if results["profile"] == SHIPPED:
        return ""
    return f"\n\n**These figures are not those of the binary that is shipped.** The measured build is `{results['profile']}`."


def build(results: Results) -> str:
    setting, date = results["setting"], max((part["date"] for part in results["parts"].values()), default="no day")
    return (f"Measured on {date} with Quorate {setting['version'].split()[1]}, commit `{results['commit'] or 'unknown'}`, "
            f"profile `{results['profile']}`.\nThe machine has {setting['cores']} cores of the model {setting['cpu']}.")


def blocks(results: Results) -> dict[str, str]:
    return {
        "build": build(results) + other_build(results),
        **{name: figures(results, name) for name in TABLES},
        "wins": wins_and_losses(results) + other_build(results),
        "slowdown": slowdown(results),
    }


def report(results: Results) -> str:
    """All measured tables, for the terminal."""
    return re.sub(r"\n\n!\[.*", "", "\n\n".join(text for text in blocks(results).values() if text != NOT_MEASURED))


def write_pages(results: Results, root: Path) -> None:
    """Replaces every block and chart, so that no figure of another build stays."""
    texts = blocks(results)
    for page in (root / name for name in PAGES):
        text = BLOCK.sub(lambda found: f"{found[1]}\n{texts[found[2]]}\n\n{found[3]}", page.read_text(encoding="utf-8"))
        page.write_text(text, encoding="utf-8")
    for name, table in TABLES.items():
        image = root / "docs" / "images" / f"speed-{name}.svg"
        image.unlink(missing_ok=True)
        if table.chart and table.part in results["parts"]:
            groups = {row.bar: medians(results, table, row.figure) for row in table.rows if row.bar}
            image.write_text(bar_chart(table.chart, groups), encoding="utf-8")
