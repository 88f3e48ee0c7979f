"""Consumer groups on three nodes: failovers, static members, the life of offsets, and `quorate group`."""

import json
import subprocess
import time
from contextlib import closing, suppress
from itertools import chain

import pytest
from clusters import Cluster, broker_count
from kafka_connection import WITHIN_S, Connection, new_topic, until
from kafka_programs import HERE, java, python_clients
from oracle_cases import await_coordinator, commit, committed, joining, stable_member
from tracked_topic import Topic

ILLEGAL_GENERATION, INVALID_SESSION_TIMEOUT = 22, 26
COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS = 15, 16, 25, 27
# Brokers refuse for so long after the lister has changed. A slower client may get the groups twice, or not at all.
LISTING_WITHIN_S = 2


@pytest.fixture(scope="module")
def shared(binary, tmp_path_factory):
    """A cluster for all tests. Each has its own groups and topics, and starts the nodes again that it kills."""
    with closing(Cluster(binary, tmp_path_factory.mktemp("nodes"))) as cluster:
        cluster.start_kafka(3)
        yield cluster


def addresses(cluster):
    return ",".join(f"127.0.0.1:{node.kafka_port}" for node in cluster.nodes)


def connect(cluster, node):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port)))


def quorate(cluster, words, status=0):
    """The words in each line of the output."""
    command = [cluster.binary, *words.split(), "--brokers", addresses(cluster)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert done.returncode == status, done.stderr
    return [line.split() for line in (done.stdout + done.stderr).splitlines()]


def restart(cluster, *killed):
    for node in killed:
        node.start()
    for node in killed:
        cluster.await_ready(node)
    until("all brokers answer", lambda: all(broker_count(node) == 3 for node in cluster.nodes))


def coordinator(cluster, group):
    """The node that coordinates a group, and a connection to another."""
    broker, ports = connect(cluster, cluster.nodes[0]), {node.kafka_port: node for node in cluster.nodes}
    found = []

    def is_found():
        found.append(broker.ask("FindCoordinator", 0, Key=group)["Port"])
        return found[-1] in ports

    until("there is a coordinator", is_found)
    return ports.pop(found[-1]), connect(cluster, ports.popitem()[1])


def stable_members(broker, group):
    described = broker.ask("DescribeGroups", 5, Groups=[group])["Groups"][0]
    return sorted(each["MemberId"] for each in described["Members"]) if described["GroupState"] == "Stable" else []


def generation(broker, group):
    """No API tells it, but a heartbeat succeeds only with the right one."""
    found = []

    def is_found():
        for member in stable_members(broker, group)[:1]:
            beats = (
                (n, broker.ask("Heartbeat", 3, GroupId=group, GenerationId=n, MemberId=member)) for n in range(1, 20)
            )
            found.extend(n for n, answer in beats if not answer["ErrorCode"])
        return found

    until("the group is stable", is_found)
    return found[0]


def partitions(cluster, group):
    """The rows for the partitions of the topic that has the group's name."""
    return [row for row in quorate(cluster, f"group describe {group}") if len(row) == 6 and row[0] == group]


def lags(cluster, group):
    return [row[4] for row in partitions(cluster, group)]


class Member:
    def __init__(self, cluster, client, group, *instance):
        command = [
            python_clients(),
            HERE / "applications/group_member.py",
            client,
            addresses(cluster),
            group,
            *instance,
        ]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        cluster.cleanup.callback(self.process.wait)
        cluster.cleanup.callback(self.process.kill)

    def close(self):
        """Returns the values that it has read."""
        values = self.process.communicate(timeout=WITHIN_S)[0].split()
        assert self.process.returncode == 0
        return values


def produce_and_await_commits(cluster, group, prefix):
    values = [f"{prefix}{partition}" for partition in range(2)]
    for partition, value in enumerate(values):
        quorate(cluster, f"topic produce {group} --partition {partition} {value}")
    until("all records are committed", lambda: lags(cluster, group) == ["0", "0"])
    return values


@pytest.mark.parametrize(
    "clients",
    [("range", "kafka-python"), pytest.param(("cooperative-sticky", "cooperative-sticky"), marks=pytest.mark.full)],
    ids=["eager", "cooperative"],
)
def test_the_death_of_the_coordinator_causes_no_rebalance(shared, clients):
    group = f"failover-{clients[0]}"
    # If a leader moves while kafka-python looks for its first offset, that client keeps asking the former leader.
    shared.set_balancer("off")
    quorate(shared, f"topic create {group} --partitions 2")
    members = [Member(shared, client, group) for client in clients]

    def owners():
        return {row[5] for row in partitions(shared, group)} - {"-"}

    broker = connect(shared, shared.nodes[0])
    until("each member has a partition", lambda: stable_members(broker, group) and len(owners()) == 2)
    values = produce_and_await_commits(shared, group, "before")
    victim, broker = coordinator(shared, group)
    before = generation(broker, group)
    victim.kill()
    values += produce_and_await_commits(shared, group, "after")
    assert generation(broker, group) == before
    restart(shared, victim)
    shared.set_balancer("on")
    assert sorted(members[0].close() + members[1].close()) == sorted(values)


def test_a_rebalance_goes_on_under_the_next_coordinator(shared):
    victim, first = coordinator(shared, "midway")
    member = stable_member(first, "midway")
    with closing(Connection(first.port)) as second:
        second.send("JoinGroup", 3, **joining("midway"))

        def is_rebalancing():
            return first.ask("Heartbeat", 3, **member)["ErrorCode"] == REBALANCE_IN_PROGRESS

        until("the group rebalances", is_rebalancing)
        victim.kill()
        until("the next coordinator knows that", is_rebalancing)
        joined = first.ask("JoinGroup", 3, **joining("midway", member["MemberId"]))
        assert (joined["GenerationId"], len(joined["Members"])) == (2, 2)
        # An election that outlasts a request's timeout makes the waiting client ask again.
        waited = second.receive()
        assert (waited["ErrorCode"], waited["GenerationId"]) in ((0, 2), (COORDINATOR_NOT_AVAILABLE, -1))
    restart(shared, victim)


def test_members_and_offsets_survive_the_death_of_all_nodes(shared):
    quorate(shared, "topic create blackout")
    broker = connect(shared, shared.nodes[0])
    member = stable_member(broker, "blackout")
    assert commit(broker, "blackout", "blackout", member=member)["Topics"][0]["Partitions"][0]["ErrorCode"] == 0
    for node in shared.nodes:
        node.kill()
    restart(shared, *shared.nodes)
    broker = connect(shared, shared.nodes[1])
    await_coordinator(broker, "blackout")
    assert broker.ask("SyncGroup", 3, **member)["Assignment"] == b"share"
    assert committed(broker, "blackout", None)["Topics"][0]["Partitions"][0]["CommittedOffset"] == 4


@pytest.mark.full
def test_a_node_without_a_majority_gives_no_offsets_and_loses_no_member(shared):
    broker, others = connect(shared, shared.nodes[0]), shared.nodes[1:]
    member = stable_member(broker, "minority")
    for node in others:
        node.kill()
    # The node closes its connections once it cannot know whether their access was taken away.
    with suppress(ConnectionError):
        assert committed(broker, "minority", None)["ErrorCode"] == NOT_COORDINATOR
    restart(shared, *others)
    broker = connect(shared, others[0])
    until("the member is still there", lambda: broker.ask("Heartbeat", 3, **member)["ErrorCode"] == 0)


def test_a_static_member_restarts_without_a_rebalance(shared):
    quorate(shared, "topic create static --partitions 2")
    broker, seen = connect(shared, shared.nodes[0]), []
    for run in "ab":
        member = Member(shared, "range", "static", "one")
        until("the member has joined", lambda: stable_members(broker, "static"))
        assert produce_and_await_commits(shared, "static", run) == sorted(member.close())
        seen.append((generation(broker, "static"), stable_members(broker, "static")))
    assert seen[0][0] == seen[1][0] and seen[0][1] != seen[1][1]


@pytest.mark.full
def test_a_silent_member_is_removed_and_cannot_commit(shared):
    quorate(shared, "topic create silent")
    broker = connect(shared, shared.nodes[0])
    await_coordinator(broker, "silent")
    joined = broker.ask("JoinGroup", 3, **joining("silent", SessionTimeoutMs=6000))
    until("the group is empty", lambda: ["silent", "Empty", "consumer"] in quorate(shared, "group list"))
    answer = commit(broker, "silent", "silent", member=joined)
    assert answer["Topics"][0]["Partitions"][0]["ErrorCode"] == UNKNOWN_MEMBER_ID


def test_a_topic_that_is_created_again_has_no_offsets(shared):
    first, second, third = (connect(shared, node) for node in shared.nodes)
    await_coordinator(first, "again")
    for offset in (4, 2):
        assert first.ask("CreateTopics", 7, Topics=[new_topic("again")])["Topics"][0]["ErrorCode"] == 0
        assert committed(third, "again", None)["Topics"] == []
        assert commit(second, "again", "again", CommittedOffset=offset)["Topics"][0]["Partitions"][0]["ErrorCode"] == 0
        (read,) = committed(third, "again", None)["Topics"][0]["Partitions"]
        assert (read["CommittedOffset"], read["CommittedLeaderEpoch"], read["Metadata"]) == (offset, 0, "note")
        quorate(shared, "topic delete again")


def test_a_late_commit_for_a_deleted_topic_does_not_count_for_its_successor(shared):
    old = Topic(shared, "reborn")
    old.write()
    broker, old_epoch = connect(shared, shared.nodes[0]), old.epoch()
    member = stable_member(broker, "reborn")
    quorate(shared, "topic delete reborn")
    new = Topic(shared, "reborn")
    new.write()

    def error(**fields):
        return commit(broker, "reborn", "reborn", **fields)["Topics"][0]["Partitions"][0]["ErrorCode"]

    # A consumer that still has its old position is told that the log has changed from its start on.
    asked = [{"Topic": "reborn", "Partitions": [{"Partition": 0, "LeaderEpoch": old_epoch}]}]
    end = new.at_leader(0, lambda it: it.ask("OffsetForLeaderEpoch", 4, Topics=asked)["Topics"][0]["Partitions"][0])
    assert (end["EndOffset"], new.epoch() > old_epoch) == (0, True)
    assert error(member=member, CommittedLeaderEpoch=-1) == ILLEGAL_GENERATION
    assert committed(broker, "reborn", None)["Topics"] == []
    member["GenerationId"] = broker.ask("JoinGroup", 3, **joining("reborn", member["MemberId"]))["GenerationId"]
    broker.ask("SyncGroup", 3, **member, Assignments=[{"MemberId": member["MemberId"], "Assignment": b"share"}])
    assert error(member=member, CommittedOffset=1, CommittedLeaderEpoch=new.epoch()) == 0
    assert error(member=member, CommittedLeaderEpoch=old_epoch) == ILLEGAL_GENERATION
    broker.ask("LeaveGroup", 0, GroupId="reborn", MemberId=member["MemberId"])
    assert error(CommittedLeaderEpoch=old_epoch) == ILLEGAL_GENERATION
    assert committed(broker, "reborn", None)["Topics"][0]["Partitions"][0]["CommittedOffset"] == 1


def create_groups(cluster, prefix):
    quorate(cluster, f"topic create {prefix}")
    broker, groups = connect(cluster, cluster.nodes[0]), [f"{prefix}-{number:02}" for number in range(32)]
    for group in groups:
        until("a group is created", lambda it=group: not commit(broker, it, prefix)["Topics"][0]["Partitions"][0]["ErrorCode"])
    return groups


def listed_by(ports, prefix):
    """The groups that each of these brokers lists, once all answer in time and none refuses."""
    answers = {}

    def is_answered():
        began = time.monotonic()
        for port in ports:
            with closing(Connection(port)) as broker:
                answers[port] = broker.ask("ListGroups", 0)
        return time.monotonic() - began < LISTING_WITHIN_S and not any(it["ErrorCode"] for it in answers.values())

    until("the groups are listed", is_answered)
    return {port: [it["GroupId"] for it in answers[port]["Groups"] if it["GroupId"].startswith(prefix)] for port in ports}


def test_the_brokers_list_each_group_once_also_for_a_client_that_has_missed_the_return_of_one(shared):
    groups = create_groups(shared, "listed")
    shares = listed_by([node.kafka_port for node in shared.nodes], "listed-")
    assert sorted(chain(*shares.values())) == groups
    victim, *others = sorted(shared.nodes, key=lambda node: not shares[node.kafka_port])
    victim.kill()
    until("the others know of it", lambda: all(broker_count(node) == 2 for node in others))
    restart(shared, victim)
    shares = listed_by([node.kafka_port for node in shared.nodes], "listed-")
    assert sorted(chain(*shares.values())) == groups
    # The node that has returned takes no groups back, unless a stall of the machine has made it the lister of all.
    assert len(shares[victim.kafka_port]) in (0, len(groups))


@pytest.mark.full
def test_the_java_client_gets_all_groups_from_each_broker_and_shows_them_once(shared):
    groups = create_groups(shared, "java")
    for node in shared.nodes:
        broker = connect(shared, node)
        broker.ask("ApiVersions", 3, ClientSoftwareName="apache-kafka-java", ClientSoftwareVersion="4.4.0")
        assert set(groups) <= {it["GroupId"] for it in broker.ask("ListGroups", 0)["Groups"]}
    tool = java("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", "--bootstrap-server", addresses(shared), "--list")
    shown = subprocess.run(tool, capture_output=True, text=True, timeout=WITHIN_S, check=True).stdout.split()
    assert sorted(name for name in shown if name.startswith("java-")) == groups


def test_a_session_timeout_is_checked_before_the_protocols(shared):
    broker = connect(shared, shared.nodes[0])
    request = joining("hasty", SessionTimeoutMs=3000, Protocols=[])
    until("the timeout is refused", lambda: broker.ask("JoinGroup", 2, **request)["ErrorCode"] == INVALID_SESSION_TIMEOUT)


def test_the_command_line_shows_lag_resets_offsets_and_deletes(shared):
    quorate(shared, "topic create cli")
    quorate(shared, "topic produce cli a b c d e")
    assert "exist;" in quorate(shared, "group describe cli", 1)[0]
    for target, lag in (
        ("--topic cli --to-earliest", "5"),
        ("--shift-by 3", "2"),
        ("--shift-by -1", "3"),
        ("--to-latest --dry-run", "3"),
        ("--to-offset 99", "0"),
        ("--to-time 0", "5"),
        ("--topic cli --partition 0 --to-time 99999999999999", "0"),
    ):
        quorate(shared, f"group reset-offsets cli {target}")
        assert lags(shared, "cli") == [lag], target
    broker = connect(shared, shared.nodes[0])
    member = stable_member(broker, "cli")
    assert ["cli", "Stable", "consumer"] in quorate(shared, "group list")
    assert {"group": "cli", "state": "Stable", "type": "consumer"} in json.loads(" ".join(quorate(shared, "group list --json")[0]))
    described = json.loads(" ".join(quorate(shared, "group describe cli --json")[0]))
    assert len(described["members"]) == 1 and [it["lag"] for it in described["partitions"]] == [0]
    for refused in ("reset-offsets cli --to-earliest", "delete cli"):
        assert "members;" in quorate(shared, f"group {refused}", 1)[0]
    broker.ask("LeaveGroup", 0, GroupId="cli", MemberId=member["MemberId"])
    quorate(shared, "group delete cli")
    assert "cli" not in [row[0] for row in quorate(shared, "group list")]
