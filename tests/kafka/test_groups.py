"""Consumer groups on three nodes: failovers, static members, the life of offsets, and `quorate group`."""

import subprocess
from contextlib import closing, suppress

import pytest
from clusters import Cluster, broker_count
from kafka_connection import WITHIN_S, Connection, new_topic, until
from kafka_programs import HERE, python_clients
from oracle_cases import await_coordinator, commit, committed, joining, stable_member

COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS = 15, 16, 25, 27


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


def test_the_brokers_together_list_each_group_once(shared):
    quorate(shared, "topic create listed")
    brokers, groups = [connect(shared, node) for node in shared.nodes], [f"listed-{number:02}" for number in range(32)]
    for group in groups:
        await_coordinator(brokers[0], group)
        commit(brokers[0], group, "listed")

    def listed():
        names = (group["GroupId"] for broker in brokers for group in broker.ask("ListGroups", 0)["Groups"])
        return sorted(name for name in names if name.startswith("listed-"))

    # The shares of the brokers change when a node that has restarted becomes available.
    until("each group is listed once", lambda: listed() == groups)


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
    for refused in ("reset-offsets cli --to-earliest", "delete cli"):
        assert "members;" in quorate(shared, f"group {refused}", 1)[0]
    broker.ask("LeaveGroup", 0, GroupId="cli", MemberId=member["MemberId"])
    quorate(shared, "group delete cli")
    assert "cli" not in [row[0] for row in quorate(shared, "group list")]
