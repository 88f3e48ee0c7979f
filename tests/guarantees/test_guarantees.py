"""The guarantees: each row is a fault or an operation that all columns of `guarantee_columns.py` must get through.

A row starts the cluster, and leaves all nodes running. The row "health" is a part of `Table.serves`, and so of every row.
"""

import json
import os
import random
import re
import shutil
import time
from base64 import b64encode
from functools import partial

import pytest
from clusters import NO_ELECTIONS
from disks import data_directory, flip_a_bit, free_space_as_documented, in_loops, on_a_small_disk, replace_disk
from guarantee_clients import FAILURES
from guarantee_columns import DAY_S, ROOT, EventualKeys, Feeds, Topics
from guarantee_floods import FLOODS, long_redis_commands, prepare
from guarantee_half_broken import freezes, hung_loop, slow_link, wrong_mtu
from guarantee_standby import standby
from guarantee_surroundings import broken_log, foreign_disk
from guarantee_table import ALL_APIS, LAYOUTS, Table
from kafka_connection import SECRET
from nodes import ask
from partitions import Network
from restoring import at, b64, restore, run
from steady_load import load
from wrong_clocks import Clocks

MIB = 1 << 20


def power_cut(table):
    """`kill -9` of all nodes under load loses nothing that was acknowledged."""
    nodes = table.start()
    with table.load(nodes[0]) as (await_progress, _):
        for node in nodes:
            node.process.kill()
        table.doctor_finds(nodes[0], {"no-answer": []})
        for node in nodes:
            node.kill()
            node.start()
        await_progress()


def planned_stop(table):
    """A rolling restart gives the clients of other nodes no error."""
    nodes = table.start(3, NO_ELECTIONS)
    for node, other in zip(nodes, nodes[1:] + nodes[:1]):
        give_it_work(table, node)
        with table.load(other) as (await_progress, errors):
            assert node.stop() == 0
            await_progress()
            table.await_health([other], down=[node])
            table.doctor_finds(other, {"member-down": [node]})
            node.start()
            table.cluster.await_ready(node)
            await_progress()
        assert errors == []


def new_disks(table):
    """All disks are replaced in turn, waiting only for `/readyz`. Nothing is lost."""
    nodes = table.start()
    # Enough eventual keys that a node needs many messages to fetch them.
    keys, members = [f"cart:bulk:{number}" for number in range(64)], range(500)
    table.ask(nodes[0], "the sets are written", lambda it: it.redis(*(("SADD", key, *members) for key in keys)))
    total = len(keys) * len(members) + len(EventualKeys.KEYS) * len(table[EventualKeys].acknowledged)
    table.cluster.until("each node has all", lambda: all(it.metric("quorate_eventual_elements") == total for it in nodes))
    for node in nodes:
        if node is nodes[0] and table.layout == "root":
            replace_disk_without_majority(table, *nodes)
        else:
            replace_disk(node)
        table.cluster.await_ready(node)
        assert (node.metric("quorate_member_is_counted"), node.metric("quorate_eventual_elements")) == (1, total)
    table.check(nodes[:1])


def replace_disk_without_majority(table, node, witness, stopped):
    """Without a majority the node cannot regain its vote, so `doctor` has time to see its state."""
    assert stopped.stop() == 0
    replace_disk(node)
    table.doctor_finds(witness, {"lost-state": [node], "member-down": [stopped]})
    start_again(table, [stopped])


def two_of_five(table):
    """With two of five nodes dead, the cluster serves, compacts and is backed up."""
    nodes = table.start(5)
    table.cluster.until("all shards have five replicas", lambda: replica_counts(nodes[0]) == {5})
    table.await_health(nodes[:1])
    dead, alive = nodes[:2], nodes[2:]
    table.lead_root(dead[0])
    for node in dead:
        node.kill()
    table.serves(alive, down=dead)
    table.doctor_finds(alive[0], {"member-down": dead, "under-replicated": []})

    def compact(client):
        # A compaction that fails may still happen. A new revision keeps the next attempt valid.
        client.command("compact", client.post("/v3/kv/put", key=b64("newest"))["header"]["revision"])

    table.ask(alive[0], "the history is compacted", compact)
    save_backup(table, alive[0])
    start_again(table, dead)


def one_cut_link(table, from_leader=True, to_leader=True):
    """The link between root's leader and a member is cut. The clients of all nodes are served."""
    network = Network(table.cluster, 3, table.arguments)
    nodes = table.fill(3)
    _, leader, member = sorted(nodes, key=lambda it: it.metric("quorate_shards_led"))
    give_it_work(table, leader)
    cuts = [(leader, member)] * from_leader + [(member, leader)] * to_leader
    for caller, target in cuts:
        network.cut(caller, target)
    table.cluster.until("the callers take a detour", lambda: all(it.metric("quorate_peer_detours") == 1 for it, _ in cuts))
    table.serves(nodes)
    found = table.doctor_finds(member, {"link-down": [caller for caller, _ in cuts]})
    assert all(f"its link to {target.name} is down" in str(found) for _, target in cuts)
    network.heal()
    table.cluster.until("the detours end", lambda: not any(it.metric("quorate_peer_detours") for it in nodes))


def one_full_disk(table):
    """The other nodes serve, and the documented steps free the space."""
    # Root's log takes 128 MiB, and that of each data loop 32 MiB. A quarter of the disk is the reserve.
    size_mib = {"root": 320, "shards": 384}[table.layout]
    # A full disk must regain its reserve and a sixteenth more.
    garbage_mib = size_mib // 64 + 3
    on_a_small_disk(table.cluster, size_mib)
    full, *others = nodes = table.cluster.start(3, table.arguments)
    # A log allocates that file at its first rest, which the columns can prevent. Later, it would take more space than the steps free.
    table.cluster.until("root's log has its next file", lambda: any(data_directory(full).glob("log/next*")))
    table.fill(3)

    def write_garbage(client):
        for number in range(garbage_mib):
            client.redis(("SET", f"cache:{number}", random.randbytes(MIB)))
            client.post("/v3/kv/put", key=b64(f"old/{number}"), value=b64encode(random.randbytes(MIB)).decode())

    table.ask(full, "data for the steps to delete is written", write_garbage)
    give_it_work(table, full)
    table.command(full, "defrag")
    assert (full.metric("quorate_disk_is_full"), full.metric("quorate_disk_size_bytes")) == (0, size_mib * MIB)

    # The reserve lacks more than either kind of garbage, so the steps must free both.
    with (data_directory(full) / "other").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(file.name).free - (size_mib // 4 - garbage_mib - 1) * MIB)
    table.cluster.until("the metric shows it", lambda: full.metric("quorate_disk_is_full") == 1)
    table.serves(others, down=[full])
    table.cluster.until("it leads no Redis shard", lambda: full.metric("quorate_shards_led") == 0)
    assert [it.metric("quorate_disk_is_full") for it in nodes] == [1, 0, 0]
    assert "NOSPACE" in table.command(others[0], "status")
    table.doctor_finds(others[0], {"disk-full": [full]})
    assert "its disk is full" in table.ask(full, "the console answers", lambda it: it.post("/console/api/report"))["troubles"]

    free_space_as_documented(table.cluster, full)
    table[Topics].topic.await_leaders(nodes)


def one_lost_zone(table):
    """Each of three zones has a voter and a data node, and each shard has three replicas. Two zones serve."""
    cluster = table.cluster

    def in_zone(index):
        return {"QUORATE_ZONE": "abc"[index % 3]}

    first, *_ = cluster.start(3, table.arguments, in_zone)
    table.command(first, "shards", "placement", "--replicas", 3)
    for index in range(3, 6):
        cluster.await_ready(cluster.add_data_node(in_zone(index)))
    nodes = table.fill(3)
    lost, others = nodes[::3], [node for node in nodes if node not in nodes[::3]]
    cluster.until("each zone may be lost", lambda: replica_counts(first) == {3} and first.metric("quorate_zones_critical") == 0)
    table.lead_root(first)
    for node in lost:
        node.kill()
    table.serves(others, down=lost)
    table.doctor_finds(others[0], {"zone-down": lost})
    start_again(table, lost)


def damage(table):
    """A flipped bit in each keyspace is found, reported and repaired."""
    first, _, victim = nodes = table.start(3, ("--corrupt-check-time", "200ms"))
    alarm = f"memberID:{victim.member_id()} alarm:CORRUPT"
    keyspaces = sorted({name for column in table.columns.values() for name in column.keyspaces})
    for count, keyspace in enumerate(keyspaces, 1):
        table.cluster.until(f"{keyspace} has a file", lambda it=keyspace: victim.command("defrag") and data_files(victim, it))
        flip_a_bit(data_files(victim, keyspace)[-1], 500)
        table.cluster.until(f"{keyspace} is found damaged", lambda n=count: victim.metric("quorate_damage_found_total") == n)
        table.cluster.until("the alarm is raised", lambda: alarm in (first.command("alarm", "list") or ""))
        table.write([first])
        table.cluster.until("the repair is logged", lambda n=count: victim.log.read_text().count("a damaged replica is repaired") == n)
        table.check([victim])
    assert [node.metric("quorate_damage_found_total") for node in nodes] == [0, 0, len(keyspaces)]
    assert victim.metric("quorate_replicas_damaged") == 0
    table.doctor_finds(first, {"damage-repaired": [victim]})
    table.lasting_findings = ["damage-repaired"]


def one_wrong_clock(table):
    """A node's clock jumps a month ahead, and the node restarts with that clock. Nothing is destroyed."""
    clocks, ahead_s = Clocks(table.cluster.directory), 30 * DAY_S
    wrong, right, _ = nodes = table.start(3, (), clocks.environment)
    offset = f'quorate_clock_offset_seconds{{member="{wrong.member_id():x}"}}'
    clocks.set(0, ahead_s)
    for restarts in (False, True):
        if restarts:
            assert wrong.stop() == 0
            start_again(table, [wrong])
        give_it_work(table, wrong)
        table.cluster.until("the metric shows the clock", lambda: abs(right.metric(offset) - ahead_s) < DAY_S)
        table.doctor_finds(right, {"clock-wrong": [wrong]})
        await_expiry(table, wrong)
        table.serves(nodes)
    table.lasting_findings = ["clock-wrong"]


def access(table):
    """`quorate revoke`, `role revoke` and the deletion of a user each end its access on open connections, and stop its feeds."""
    nodes = table.start(3, ("--bcrypt-cost", "4"))
    for user in ("root", "app"):
        run(table.cluster, "user", "add", f"{user}:{SECRET}", *at(nodes[0]))
    run(table.cluster, "auth", "enable", *at(nodes[0]))
    grants = [f"--{kind}=*" for kind in ("etcd", "redis", "topic", "group", "transactional-id", "service", "consul-key", "node", "session")]
    access_ends(table, nodes, ("grant", "app", *grants), ("revoke", "app", *grants))
    for words in ("role", "add", "team"), ("user", "grant-role", "app", "team"):
        run(table.cluster, *words, "--user", f"root:{SECRET}", *at(nodes[0]))
    access_ends(table, nodes, ("role", "grant", "team", *grants), ("role", "revoke", "team", *grants))
    access_ends(table, nodes, ("user", "grant-role", "app", "root"), ("user", "delete", "app"))


def access_ends(table, nodes, giving, taking):
    """Runs a command that gives the user "app" all columns, and then a command that takes them away."""
    as_root = ("--user", f"root:{SECRET}", *at(nodes[0]))
    run(table.cluster, *giving, *as_root)
    table.user, feeds = "app", table[Feeds]
    feeds.replace(table.client(nodes[0]))
    # A refusal may close a connection, so reads and writes each have their own.
    cells = [(column, table.client(node), table.client(node)) for node in nodes for column in table.columns.values()]
    for column, writer, reader in cells:
        column.write(writer)
        column.check(reader)

    table.user = "root"
    run(table.cluster, *taking, *as_root)
    for column, writer, reader in cells:
        for _connections in ("open", "new"):
            with pytest.raises(FAILURES):
                column.put(writer, max(column.acknowledged) + 1)
            with pytest.raises(FAILURES):
                column.get(reader)
            writer.close()
            reader.close()
    table.check(nodes[:1])

    root, delivered = table.client(nodes[0]), set(feeds.acknowledged)
    feeds.write(root)
    table.cluster.until("the user's feeds have stopped", lambda: root.patiently("the feeds are listed", feeds.has_stopped))
    assert [set(part) for part in root.patiently("the topics are read", feeds.get)] == [delivered] * 2
    table.doctor_finds(nodes[0], {"feed-stopped": []})
    table.lasting_findings = ["feed-stopped"]
    feeds.replace(root)


def neighbours(table):
    """A flood or a long request in one column costs the others no leader and no lease."""
    cluster, nodes = table.cluster, table.start()
    prepare(table, nodes[0])
    table[Topics].topic.await_leaders(nodes)
    cluster.settle_leaders()
    table.serves(nodes)
    holder, waits = table.client(nodes[1]), []
    lease = holder.post("/v3/lease/grant", TTL=3)["ID"]

    def hold_the_lease(_):
        assert holder.post("/v3/lease/keepalive", ID=lease)["result"]["TTL"] == "3"
        began = time.monotonic()
        holder.post("/v3/kv/put", key=b64("holder"), lease=lease)
        waits.append(time.monotonic() - began)
        time.sleep(0.02)

    def elections():
        return [(it.metric("quorate_raft_term"), it.metric("quorate_shard_elections_total")) for it in nodes]

    def check_leaders(what):
        print(f"beside {what}, the longest put took {max(waits, default=0) * 1000:.0f} ms")
        waits.clear()
        assert elections() == before, f"{what} caused an election"

    def flood(kind, client, number):
        # An overloaded node may refuse the flood itself.
        client.patiently(f"the flood of {kind.__name__} goes on", lambda it: FLOODS[kind](it, number))

    before = elections()
    assert all(count > 0 for _, count in before)
    with load(cluster, [hold_the_lease]):
        for kind in table.columns:
            with load(cluster, [partial(flood, kind, table.client(node)) for node in nodes * 2]) as await_progress:
                await_progress()
                table.write(nodes)
            check_leaders(f"a flood of {kind.__name__}")
        table.ask(nodes[0], "the long commands end", long_redis_commands)
        table.write(nodes)
        check_leaders("long Redis commands")


def backup(table):
    """A backup under load restores whole, with all that was acknowledged before it began."""
    nodes = table.start()
    with table.load(nodes[0]) as (await_progress, _):
        before = {column: set(column.acknowledged) for column in table.columns.values()}
        file = save_backup(table, nodes[1])
        await_progress()
    nodes = restore(table.cluster, file, 3, table.arguments)
    for column, kept in before.items():
        column.roll_back(kept)
        table.ask(nodes[0], f"{column.name} resumes", column.resume_after_restore)
    table.check(nodes)
    table.doctor_finds(nodes[0], {"feed-stopped": []})
    table.lasting_findings = ["feed-stopped"]


def upgrade(table, earlier):
    """Mixed versions agree, and the way back is open until the feature level rises."""
    cluster = table.cluster
    newer, cluster.binary = cluster.binary, earlier
    first, second, third = nodes = table.start()
    level = third.metric("quorate_feature_level ")

    def switch(node, program):
        assert node.stop() == 0
        node.program = program
        start_again(table, [node])
        give_it_work(table, node)
        table.serves(nodes)
        check_all_messages_were_read(nodes, newer)

    for node, program in ((first, newer), (second, newer), (first, earlier), (first, newer)):
        switch(node, program)
        assert node.metric("quorate_feature_level ") == level
    # The only new member has led above. The only earlier member needs the other version's votes and acknowledgements too.
    give_it_work(table, third)
    table.serves(nodes)
    check_all_messages_were_read(nodes, newer)
    table.doctor_finds(first, {"mixed-versions": []})
    switch(third, newer)
    known = third.metric("quorate_feature_level_known")
    cluster.until("the level has risen", lambda: all(it.metric("quorate_feature_level ") == known for it in nodes))
    table.add_columns(len(nodes))


def held_upgrade(table, earlier):
    """While the feature level is held, all members are upgraded and go back under load."""
    cluster = table.cluster
    newer, cluster.binary = cluster.binary, earlier
    nodes = table.start(3, NO_ELECTIONS)
    level, arguments = nodes[0].metric("quorate_feature_level "), nodes[0].arguments

    def switch(switched, program):
        for node in switched:
            assert node.stop() == 0
            node.program, node.arguments = program, arguments if program == earlier else [*arguments, "--hold-feature-level"]
            start_again(table, [node])
            check_all_messages_were_read(nodes, newer)
        assert all(it.metric("quorate_feature_level ") == level for it in nodes)

    with table.load(nodes[0]) as (await_progress, _):
        switch(nodes[:1], newer)
        await_progress()
        # A second start with the new version must not change the data directory either.
        switch([*nodes[1:], nodes[1]], newer)
        await_progress()
        assert all(it.metric("quorate_upgrade_held") for it in nodes)
        table.doctor_finds(nodes[0], {"upgrade-held": nodes})
        switch(nodes[:1], earlier)
        await_progress()
        switch(nodes[1:], earlier)
    table.write(nodes)
    table.check(nodes)
    switch(nodes[:1], newer)
    assert nodes[0].command("upgrade", "finalize") is None
    switch(nodes[1:], newer)
    table.command(nodes[0], "upgrade", "finalize")
    assert nodes[0].metric("quorate_feature_level ") == nodes[0].metric("quorate_feature_level_known")
    table.serves(nodes)


# Each row, with the layout in which the first tier of CI runs it.
ROWS = {
    "power-cut": (power_cut, None),
    "planned-stop": (planned_stop, None),
    "new-disks": (new_disks, None),
    "two-of-five": (two_of_five, "root"),
    "one-cut-link": (one_cut_link, None),
    "one-cut-link-from-the-leader": (partial(one_cut_link, to_leader=False), None),
    "one-cut-link-to-the-leader": (partial(one_cut_link, from_leader=False), None),
    "half-broken-mtu": (wrong_mtu, None),
    "half-broken-link": (slow_link, None),
    "half-broken-freezes": (freezes, None),
    "half-broken-disk": (hung_loop, None),
    "one-full-disk": (one_full_disk, "root"),
    "one-lost-zone": (one_lost_zone, None),
    "damage": (damage, None),
    "one-wrong-clock": (one_wrong_clock, None),
    "broken-log": (broken_log, None),
    "foreign-disk": (foreign_disk, None),
    "access": (access, None),
    "neighbours": (neighbours, None),
    "backup": (backup, None),
    "standby": (standby, None),
    "upgrade": (upgrade, None),
    "held-upgrade": (held_upgrade, None),
}
CASES = [
    pytest.param(row, layout, id=f"{name}-{layout}", marks=() if layout == first_tier else pytest.mark.full)
    for name, (row, first_tier) in ROWS.items()
    for layout in LAYOUTS
]


@pytest.mark.parametrize(("row", "layout"), CASES)
def test_the_guarantee_holds_for_all_columns(cluster, row, layout, request):
    table = Table(cluster, layout)
    if row in (upgrade, held_upgrade):
        row = partial(row, earlier=request.getfixturevalue("last_release"))
    if row is standby:
        row = partial(row, relay=request.getfixturevalue("relay"))
    row(table)
    table.serves(cluster.nodes)
    table.doctor_finds(cluster.nodes[0], {}, table.lasting_findings)
    table.await_no_deleted_file()


def test_the_clusters_of_the_table_serve_every_api(cluster):
    """A cluster lists only the keyspaces of its APIs, so `Table.check_keyspaces` would miss those of a new flag."""
    flags = re.findall(r"(--[\w-]+)\[=<BOOL>]\s+(?:Also serve|Serve) ", run(cluster, "serve", "-h").stdout)
    # The gateway serves the keys of etcd.
    assert "--redis" in flags and set(flags) <= {*ALL_APIS, "--enable-grpc-gateway"}


def give_it_work(table, node):
    """Has a node lead root, and waits until it leads a partition. The balancer need not give it a Redis shard."""
    table[Topics].topic.await_leaders(table.cluster.nodes)
    table.lead_root(node)


def check_all_messages_were_read(nodes, newer):
    """Raft survives the loss of some kinds of messages. An earlier version may skip a new kind, but the new one must read all."""
    skipped = {it.name: it.metric("quorate_peer_messages_unread_total") for it in nodes if it.program == newer}
    assert not any(skipped.values()), f"the new version could not read messages of its peers: {skipped}"
    assert not [it.name for it in nodes if "not well formed" in it.log.read_text()], "these members got a malformed message"


def start_again(table, nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        table.cluster.await_ready(node)


def save_backup(table, node):
    file = table.cluster.directory / "backup"
    saved = json.loads(table.command(node, "snapshot", "save", file, "--json"))
    assert not saved["salvaged"] and not saved["warnings"], saved
    return file


def await_expiry(table, node):
    """Lets a lease, a check, and a key in each Redis shard expire. Data that wrongly counts as expired would be gone too."""
    keys = [f"{{{tag}}}brief" for tag in "abcd"]

    def create(client):
        client.redis(*(("SET", key, "v", "PX", 500) for key in keys))
        client.consul("PUT", "agent/service/register", {"Name": "brief", "Check": {"TTL": "1s", "Status": "passing"}})
        return client.post("/v3/lease/grant", TTL=2)["ID"]

    def has_expired(client):
        leases = [it["ID"] for it in client.post("/v3/lease/leases").get("leases", [])]
        return lease not in leases and not client.consul("GET", "health/service/brief?passing") and ask(node, "EXISTS", *keys) == 0

    lease = table.ask(node, "brief data is written", create)
    table.cluster.until("the brief data expires", lambda: table.ask(node, "the brief data is read", has_expired))


def shards(node):
    """The shards of all keyspaces, each with the name of its keyspace."""
    listed = {name: json.loads(node.command("shards", "list", "--json", "--keyspace", name) or "[]") for name in ("etcd", "redis", "kafka")}
    return [{"keyspace": name} | shard for name, found in listed.items() for shard in found] if listed["redis"] and listed["kafka"] else []


def replica_counts(node):
    """The numbers of replicas that the shards have; None for a shard that is changing."""
    return {None if shard["is_moving"] else len(shard["members"]) for shard in shards(node)}


def data_files(node, keyspace):
    """The node's files that are large enough to have an entry of a keyspace, the largest last."""
    ids = {ROOT: [1], "eventual": [1023]}.get(keyspace) or [it["id"] for it in shards(node) if it["keyspace"] == keyspace]
    patterns = [pattern for it in ids for pattern in (f"engine/{it}/*/tables/*", f"partitions/{it}/*.log")]
    data = data_directory(node)
    try:
        sizes = {file: file.stat().st_size for it in patterns for file in in_loops(data, it)}
    except FileNotFoundError:
        return []
    return sorted((file for file, size in sizes.items() if size > 2000), key=sizes.get)
