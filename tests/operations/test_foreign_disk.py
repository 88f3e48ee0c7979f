"""A cluster is set up again with the same flags, and a node then starts on its volume of the earlier cluster."""

import shutil
from pathlib import Path

import pytest
from clusters import NO_ELECTIONS
from doctor_findings import await_findings
from earlier_volumes import attach, await_identity, await_refusal, restart_all, set_up_again, start_as_advised
from restoring import at, b64, etcd, etcd_keys, run

NO_SHARDS = ()


def put(cluster, node, key):
    etcd(cluster, node, "kv/put", key=b64(key))


def cluster_id(cluster, node):
    return etcd(cluster, node, "kv/range", key="AA==")["header"]["cluster_id"]


def start_with(cluster, program, arguments=NO_SHARDS):
    """Starts three nodes of a program with the key "old". Their later starts use this version."""
    own, cluster.binary = cluster.binary, program
    nodes = cluster.start(3, arguments)
    cluster.binary = own
    put(cluster, nodes[0], "old")
    return nodes


def use(program, nodes):
    for node in nodes:
        node.program = program


def check_refusal(cluster, volume, keys=("new",)):
    """The last node ends on this volume. The others go on, and it joins them with an empty disk."""
    *sound, victim = cluster.nodes
    put(cluster, victim, "new")
    assert victim.stop() == 0
    attach(victim, volume)
    put(cluster, sound[0], "new")
    victim.start()
    said = await_refusal(victim)
    await_findings(cluster.binary, sound[0], {"foreign-disk": [victim]})
    for node in sound:
        assert set(etcd_keys(cluster, node)) == set(keys) and "lost its durable state" not in node.log.read_text()
    start_as_advised(cluster, victim)
    assert set(etcd_keys(cluster, victim)) == set(keys)
    await_findings(cluster.binary, sound[0], {}, "--ignore=upgrade-held")
    return said


def test_a_volume_of_an_earlier_cluster_is_refused_and_clients_see_the_same_id(cluster):
    # After an election during its request, a node may hold the identity and never log that.
    first, *_ = start_with(cluster, cluster.binary, NO_ELECTIONS)
    await_identity(cluster)
    earlier_id, volume = cluster_id(cluster, first), set_up_again(cluster)
    await_identity(cluster, 2)
    assert cluster_id(cluster, first) == earlier_id
    assert "does not have its identity" in check_refusal(cluster, volume)


@pytest.mark.full
def test_a_node_that_starts_before_the_majority_ends_once_that_is_back(cluster):
    first, second, victim = nodes = start_with(cluster, cluster.binary)
    await_identity(cluster)
    restart_all(cluster)
    volume = set_up_again(cluster)
    await_identity(cluster, 2)
    put(cluster, first, "new")
    for node in nodes:
        node.kill()
    attach(victim, volume)
    victim.start()
    first.start()
    # One against one, neither knows that it is wrong.
    await_findings(cluster.binary, first, {"foreign-disk": [first, victim]})
    second.start()
    await_refusal(victim)
    assert set(etcd_keys(cluster, second)) == {"new"}
    assert not any("lost its durable state" in it.log.read_text() for it in nodes)


@pytest.mark.full
def test_a_node_starts_after_most_voters_were_replaced_at_their_addresses(cluster):
    first, *replaced = start_with(cluster, cluster.binary)
    await_identity(cluster)
    late = cluster.add_data_node()
    cluster.await_ready(late)
    await_identity(cluster)
    late.kill()

    def replace(node):
        url = node.flags["--listen-peer-urls"]

        def is_listed_after(*words):
            first.command("member", *words)
            listed = first.command("member", "list")
            return listed and url in listed

        node.kill()
        cluster.until("it is removed", lambda: is_listed_after("remove", node.name) is False)
        cluster.until("it is added", lambda: is_listed_after("add", node.name, "--peer-urls", url))
        start_as_advised(cluster, node)
        cluster.until("it votes", lambda: node.metric("quorate_member_is_counted") == 1)

    for node in replaced:
        replace(node)
    late.start()
    cluster.await_ready(late)


@pytest.mark.full
def test_a_volume_of_the_last_release_is_refused(cluster, last_release):
    use(cluster.binary, start_with(cluster, last_release))
    volume = set_up_again(cluster)
    await_identity(cluster)
    assert "does not have its identity" in check_refusal(cluster, volume)


@pytest.mark.full
def test_a_majority_of_volumes_of_the_last_release_does_not_outvote_a_running_member(cluster, last_release):
    sound, *victims = nodes = start_with(cluster, last_release)
    use(cluster.binary, nodes)
    volumes = [cluster.directory / f"{it.name}-before" for it in nodes]
    restart_all(cluster, lambda: [Path(it.flags["--data-dir"]).rename(volume) for it, volume in zip(nodes, volumes)])
    await_identity(cluster)
    put(cluster, sound, "new")
    for victim, volume in zip(victims, volumes[1:]):
        victim.kill()
        Path(victim.flags["--data-dir"]).rename(cluster.directory / victim.name.upper())
        volume.rename(victim.flags["--data-dir"])
    for victim in victims:
        victim.start()
    assert all("a later disk of this member (n1 " in await_refusal(it) for it in victims)
    attach(victims[0], cluster.directory / victims[0].name.upper())
    victims[0].start()
    assert set(etcd_keys(cluster, sound)) == {"new"}


def test_of_two_voters_the_one_that_comes_back_with_another_volume_is_named(cluster):
    sound, victim = cluster.start(2, NO_ELECTIONS)
    await_identity(cluster)
    volume = set_up_again(cluster)
    await_identity(cluster, 2)
    victim.kill()
    attach(victim, volume)
    victim.start()
    assert "a later disk of this member (n1 " in await_refusal(victim)
    advice = "use neither this disk nor a backup of it"
    cluster.until("doctor warns", lambda: advice in str(await_findings(cluster.binary, sound, {"foreign-disk": [victim]})))
    cluster.until("it is logged", lambda: "a member has started with the disk of another cluster" in sound.log.read_text())


@pytest.mark.full
def test_below_the_level_a_volume_takes_no_votes_and_the_upgrade_draws_an_identity(cluster, last_release):
    nodes = start_with(cluster, last_release)
    for _ in range(3):
        restart_all(cluster)
    volume = set_up_again(cluster)
    use(cluster.binary, nodes)
    for node in nodes:
        node.arguments = ["--hold-feature-level"]
    restart_all(cluster)
    assert "it remembers starts" in check_refusal(cluster, volume)
    cluster.until("the upgrade is finalized", lambda: nodes[0].command("upgrade", "finalize") is not None)
    await_identity(cluster)


@pytest.mark.full
def test_each_restore_draws_an_identity_and_a_member_that_was_down_learns_it(cluster):
    # A backup with shards has the feature level already, so the draw need not wait for all members.
    first, second, late = nodes = start_with(cluster, cluster.binary, ("--redis", "--redis-shards", "1"))
    await_identity(cluster)
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(first))

    def restore_all():
        for node in nodes:
            flags = ("--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls")
            run(cluster, "snapshot", "restore", backup, *(word for flag in flags for word in (flag, node.flags[flag])))

    for node in nodes:
        node.kill()
        Path(node.flags["--data-dir"]).rename(cluster.directory / f"{node.name}-before")
    restore_all()
    first.start()
    second.start()
    await_identity(cluster, 2, [first, second])
    late.start()
    await_identity(cluster, 2)
    volume = set_up_again(cluster, restore_all)
    await_identity(cluster, 3)
    check_refusal(cluster, volume, ("old", "new"))


@pytest.mark.full
def test_a_member_of_a_restored_cluster_may_be_restored_again(cluster):
    first, _, victim = nodes = start_with(cluster, cluster.binary)
    await_identity(cluster)
    backup = cluster.directory / "backup"
    run(cluster, "snapshot", "save", backup, *at(first))

    def restore(*chosen):
        flags = ("--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls")
        for node in chosen:
            shutil.rmtree(node.flags["--data-dir"])
            run(cluster, "snapshot", "restore", backup, *(word for flag in flags for word in (flag, node.flags[flag])))

    restart_all(cluster, lambda: restore(*nodes))
    await_identity(cluster, 2)
    put(cluster, first, "new")
    assert victim.stop() == 0
    restore(victim)
    victim.start()
    cluster.await_ready(victim)
    assert set(etcd_keys(cluster, victim)) == {"old", "new"}


@pytest.mark.full
def test_a_cluster_that_has_lost_its_votes_under_the_last_release_gets_out_as_doctor_says(cluster, last_release):
    first, second, stale = nodes = start_with(cluster, last_release, ("--redis",))
    restart_all(cluster)
    volume = set_up_again(cluster)
    put(cluster, first, "new")
    cluster.until("the key is written", lambda: cluster.connect(first).ask("SET", "new", "v") is not None)
    stale.kill()
    attach(stale, volume)
    stale.start()
    cluster.until("two have lost their votes", lambda: all("lost its durable state" in it.log.read_text() for it in (first, second)))
    use(cluster.binary, nodes)
    for node in nodes:
        node.kill()
        node.start()
    found = await_findings(cluster.binary, first, {"votes-lost": [first, second]})
    (finding,) = (it for it in found if it["kind"] == "votes-lost")
    assert "recover one without a vote" in finding["fix"] and "n1 has no vote, and data up to revision 2" in str(finding["details"])

    for node in nodes:
        node.kill()
    run(cluster, "recover", "--data-dir", first.flags["--data-dir"], "--with", second.flags["--data-dir"], "--yes")
    first.start()
    cluster.await_ready(first)
    for count, node in enumerate((second, stale), 2):
        url = node.flags["--listen-peer-urls"]
        run(cluster, "member", "add", node.name, "--peer-urls", url, *at(first))
        node.flags["--initial-cluster"] = ",".join(node.flags["--initial-cluster"].split(",")[:count])
        start_as_advised(cluster, node)
    assert set(etcd_keys(cluster, stale)) == {"new"} and cluster.connect(stale).ask("GET", "new") == b"v"
    await_findings(cluster.binary, first, {})
