"""`quorate topic follow` and `quorate topic switch`."""

import json
from contextlib import closing

import pytest
from clusters import Cluster
from kafka_connection import EARLIEST, LATEST, SECRET, Connection
from kafka_programs import apache_kafka
from kafka_protocol import batch
from oracle_cases import await_coordinator, commit, committed, stable_member
from restoring import run
from running_programs import Program, addresses, application, committed_records, records_in

POLICY_VIOLATION = 44


def start_source(cluster, *arguments):
    """One node of another cluster."""
    (cluster.directory / "source").mkdir()
    other = cluster.cleanup.enter_context(closing(Cluster(cluster.binary, cluster.directory / "source")))
    return other, other.start_kafka(1, arguments)[0]


def connect(cluster, port, user=None):
    return cluster.cleanup.enter_context(closing(Connection(port, user)))


def topic(cluster, node, *words, code=0):
    done = run(cluster, "topic", *words, "--brokers", addresses([node]), code=code)
    return done.stderr if code else done.stdout


def follow(cluster, nodes, *words):
    return Program(cluster, "follow", [cluster.binary, "topic", "follow", *words, "--brokers", addresses(nodes)])


def configs(cluster, node, name):
    return json.loads(topic(cluster, node, "describe", name, "--json"))["configs"]


def group_offset(broker, group, name):
    found = committed(broker, group, name)["Topics"][0]["Partitions"][0]
    return found["CommittedOffset"], found["Metadata"]


def test_another_cluster_is_followed_through_a_kill_until_the_switch(cluster):
    (_, old), (new,) = start_source(cluster), cluster.start_kafka(1)
    source, here, origin = connect(cluster, old.kafka_port), connect(cluster, new.kafka_port), addresses([old])
    source.create_topic("orders", 2, {"retention.ms": "500000000", "retention.bytes": "-1"})
    source.produce("orders", batch(b"a", b"b", b"c", attributes=1, producer=7, epoch=0, sequence=0))
    topic(cluster, old, "delete-records", "orders", "--partition", "0", "--before-offset", "1")
    await_coordinator(source, "billing")
    commit(source, "billing", "orders", CommittedOffset=3)
    for broker in (source, here):
        broker.create_topic("both")
    assert "--skip-topic" in topic(cluster, new, "follow", origin, code=1)
    assert "no topic order" in topic(cluster, new, "follow", origin, "--topic", "order", code=1)

    words = [origin, "--skip-topic", "bo*"]
    follower = follow(cluster, [new], *words)
    follower.await_lines(1, "lag: 0 offsets")
    assert here.produce("orders", batch(b"early"))["ErrorCode"] == POLICY_VIOLATION
    # Neither a tool that replaces all configs opens a topic, nor can a client close one.
    resource = {"ResourceType": 2, "ResourceName": "orders", "Configs": []}
    assert here.ask("AlterConfigs", 2, Resources=[resource])["Responses"][0]["ErrorCode"] == 0
    assert here.produce("orders", batch(b"early"))["ErrorCode"] == POLICY_VIOLATION
    assert "topic follow" in topic(cluster, new, "alter", "both", "--config", "quorate.follows=x", code=1)
    follower.until("the group's offset is copied", lambda: group_offset(here, "billing", "orders") == (3, "note"))
    commit(source, "billing", "orders", CommittedOffset=2)
    follower.until("the offset goes back", lambda: group_offset(here, "billing", "orders")[0] == 2)

    follower.kill()
    source.produce("orders", batch(b"d", b"e"))
    topic(cluster, old, "alter", "orders", "--partitions", "3", "--config", "segment.ms=3600000")
    topic(cluster, old, "produce", "orders", "--partition", "2", "f")
    follower.start()
    follower.await_lines(1, "lag: 0 offsets; 3 records")
    member = stable_member(source, "billing")
    commit(source, "billing", "orders", member=member, CommittedOffset=4)
    assert "billing has members at the source" in topic(cluster, new, "switch", *words, code=1)
    source.ask("LeaveGroup", 2, GroupId="billing", MemberId=member["MemberId"])
    assert "switched 1 topic with the offsets of 1 group" in topic(cluster, new, "switch", *words)
    assert follower.process.wait(60) == 0
    assert "Leave the clients at the source" not in topic(cluster, new, "switch", *words, code=1)

    consumed = [topic(cluster, node, "consume", "orders", "--offsets") for node in (old, new)]
    assert consumed == ["0\t1\tb\n0\t2\tc\n0\t3\td\n0\t4\te\n2\t0\tf\n"] * 2
    assert configs(cluster, new, "orders") == configs(cluster, old, "orders")
    assert here.offset("orders", EARLIEST)["Offset"] == 1 and group_offset(here, "billing", "orders")[0] == 4
    # The source's producer is not known here.
    assert here.produce("orders", batch(b"g", producer=7, epoch=0, sequence=0))["BaseOffset"] == 5


@pytest.mark.full
def test_a_source_with_tls_and_a_login_is_followed_until_it_replaces_the_topic(cluster):
    (other, old), (new,) = start_source(cluster, "--bcrypt-cost", "4"), cluster.start_kafka(1)
    topic(cluster, old, "create", "orders")
    topic(cluster, old, "produce", "orders", "a", "b")
    assert old.command("user", "add", f"root:{SECRET}") and old.command("user", "grant-role", "root", "root")
    assert old.command("auth", "enable")
    old.stop()
    old.flags["--listen-client-urls"] += f",https://127.0.0.1:{old.port + 2}"
    old.flags["--kafka-listen"] = f"127.0.0.1:{old.kafka_port}"
    old.arguments.append("--auto-tls")
    old.start()
    other.await_ready(old)
    (authority,) = other.directory.rglob("client/cert.pem")
    origin, tls, own = addresses([old]), ["--source-cacert", authority], ["--cacert", authority, "--user", f"root:{SECRET}"]
    topic(cluster, old, "consume", "orders", *own)
    assert "--source-cacert" in topic(cluster, new, "follow", origin, code=1)
    assert "SASL_AUTHENTICATION_FAILED" in topic(cluster, new, "follow", origin, *tls, "--source-user", "root:no", code=1)
    follower = follow(cluster, [new], origin, *tls, "--source-user", f"root:{SECRET}")
    follower.await_lines(1, "lag: 0 offsets; 2 records")
    old.kill()
    follower.await_lines(1, "lag: unknown")
    old.start()
    follower.await_lines(1, "lag: 0 offsets")
    # A copy that is deleted is made again.
    topic(cluster, new, "delete", "orders")
    follower.await_lines(1, "lag: 0 offsets; 4 records")

    topic(cluster, old, "delete", "orders", *own)
    topic(cluster, old, "create", "orders", *own)
    topic(cluster, old, "produce", "orders", "x", "y", "z", *own)
    assert follower.process.wait(60) == 1 and "that the source has deleted" in follower.errors.read_text()
    assert topic(cluster, new, "consume", "orders") == "a\nb\n"


@pytest.mark.full
def test_a_switch_leaves_out_no_records_and_a_producer_may_not_copy(cluster):
    (_, old), (new,) = start_source(cluster), cluster.start_kafka(1, ("--bcrypt-cost", "4"))
    source, here, origin = connect(cluster, old.kafka_port), connect(cluster, new.kafka_port), addresses([old])
    for name in ("orders", "early"):
        source.create_topic(name)
        source.produce(name, batch(b"a", b"b"))
    here.create_topic("early")
    assert "topic early is open for producers" in topic(cluster, new, "switch", origin, code=1)

    words = [origin, "--skip-topic", "early"]
    for broker, offset in ((source, 1), (here, 2)):
        await_coordinator(broker, "billing")
        commit(broker, "billing", "orders", CommittedOffset=offset)
    assert "would skip records" in topic(cluster, new, "switch", *words, code=1)

    words += ["--skip-group", "billing", "--user"]
    assert all(new.command("user", "add", f"{user}:{SECRET}") for user in ("root", "ann"))
    assert new.command("user", "grant-role", "root", "root") and new.command("auth", "enable")
    rights = ["--topic", "orders", "--allow", "read,write,describe-configs"]
    run(cluster, "acl", "add", "ann", *rights, "--brokers", addresses([new]), "--user", f"root:{SECRET}")
    refusal = topic(cluster, new, "switch", *words, f"ann:{SECRET}", code=1)
    assert "partition 0 of topic orders: TOPIC_AUTHORIZATION_FAILED" in refusal
    assert "switched 1 topic" in topic(cluster, new, "switch", *words, f"root:{SECRET}")


def last_values(records):
    return {key: value for key, value in {it.key: it.value for it in records}.items() if value is not None}


@pytest.mark.full
def test_a_group_misses_and_repeats_nothing_in_a_move_from_apache_kafka_under_load(cluster):
    nodes, login = cluster.start_kafka(3), {"SASL_PASSWORD": SECRET}
    # The source's topics have their retention from the broker.
    settings = {"log.cleaner.backoff.ms": 200, "log.retention.ms": -1}
    port = cluster.cleanup.enter_context(apache_kafka(cluster.directory, {"root": SECRET}, settings))
    source, origin, brokers = connect(cluster, port, "root"), f"127.0.0.1:{port}", addresses(nodes)
    source.create_topic("orders", 3)
    source.create_topic("prices", 1, {"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01"})
    load = Program(cluster, "load", application(origin, "load", "orders", "prices"), **login)
    member = Program(cluster, "member", application(origin, "member", "orders"), **login)
    member.await_lines(100)

    def has_holes():
        records = committed_records(origin, "prices", **login)
        return [it.key for it in records[:5]] == [f"once {turn}" for turn in (0, 2, 3, 5, 6)]

    load.until("the source has compacted", has_holes)
    words = [origin, "--source-user", f"root:{SECRET}", "--source-mechanism", "plain"]
    follower = follow(cluster, nodes, *words)
    follower.await_lines(2, "offsets of 1 group")
    for node in nodes[:2]:
        follower.restart()
        follower.await_lines(1, "offsets of 1 group")
        node.kill()
        follower.await_lines(2, "offsets; ")
        node.start()
        cluster.await_ready(node)
    member.stop()
    member_stopped_at = source.offset("orders", LATEST)["Offset"]
    assert "No topic was switched" in topic(cluster, nodes[2], "switch", *words, code=1)
    load.until("the group has more to read", lambda: source.offset("orders", LATEST)["Offset"] > member_stopped_at + 20)
    load.stop()
    assert "switched 2 topics" in topic(cluster, nodes[2], "switch", *words)
    assert follower.process.wait(60) == 0

    orders, prices = (committed_records(origin, name, **login) for name in ("orders", "prices"))
    assert committed_records(brokers, "orders") == orders and not any("aborted" in (it.value or "") for it in orders)
    # Each side compacts in its own time. A record that both have is the same.
    copied = committed_records(brokers, "prices")
    assert last_values(copied) == last_values(prices) and not any("aborted" in (it.value or "") for it in copied)
    assert [it for it in copied if it.key.startswith("once")] == [it for it in prices if it.key.startswith("once")]
    assert configs(cluster, nodes[0], "orders")["retention.ms"] == "-1"
    assert configs(cluster, nodes[0], "prices")["cleanup.policy"] == "compact"

    topic(cluster, nodes[0], "produce", "orders", "--key-separator", "=", *(f"{number}=after" for number in range(9)))
    everything = committed_records(brokers, "orders")
    member = Program(cluster, "member", application(brokers, "member", "orders"))
    member.until("the group has read all", lambda: len(member.lines()) >= len(everything))
    member.stop()
    assert len(everything) == len(orders) + 9 and records_in(member.lines()) == everything
