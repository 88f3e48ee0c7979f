"""Groups with the consumer protocol (KIP-848): stock clients, kills, migration, topics that change, and ACLs."""

import json
import subprocess
from collections import Counter
from contextlib import closing

import pytest
from kafka_connection import SECRET, WITHIN_S, Connection, error_codes
from kafka_programs import HERE, go_clients, java, python_clients
from oracle_access import DENY, GROUP, READ, TOPIC, acl
from oracle_cases import await_coordinator
from oracle_consumers import Member, described, prepare
from oracle_offsets import Monitor
from restoring import restore
from running_programs import Program, addresses

ILLEGAL_GENERATION, TOPIC_REFUSED, GROUP_REFUSED = 22, 29, 30
UNSUPPORTED_VERSION, INVALID_CONFIG = 35, 40
BROKER, GROUP_RESOURCE, PARTITIONS = 4, 32, 4


def connect(cluster, node, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port, user)))


class Orders:
    """The group and the topic `orders` in a new cluster."""

    def __init__(self, cluster, nodes, session_ms=170_000):
        self.cluster, self.brokers = cluster, addresses(cluster.start_kafka(nodes))
        self.members, self.values = [], []
        self.quorate(f"topic create orders --partitions {PARTITIONS}")
        self.broker = connect(cluster, cluster.nodes[0])
        await_coordinator(self.broker, "orders")
        self.configure("group.consumer.heartbeat.interval.ms", 200)
        self.configure("group.consumer.session.timeout.ms", session_ms)

    def configure(self, name, value):
        resources = [{"ResourceType": BROKER, "ResourceName": "", "Configs": [{"Name": name, "Value": str(value)}]}]
        self.cluster.until(name, lambda: not error_codes(self.broker.ask("IncrementalAlterConfigs", 1, Resources=resources)))

    def quorate(self, words, check=True):
        command = [self.cluster.binary, *words.split(), "--brokers", self.brokers]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=WITHIN_S, check=check).stdout

    def start(self, *settings, client="librdkafka", topic="orders"):
        if client == "java":
            words = f"--bootstrap-server {self.brokers} --topic {topic} --group orders --from-beginning"
            words += " --command-property group.protocol=consumer --command-property auto.commit.interval.ms=100"
            command = java("org.apache.kafka.tools.consumer.ConsoleConsumer", *words.split())
        elif client == "franz-go":
            command = [go_clients() / "member", self.brokers, "orders"]
        else:
            command = [python_clients(), HERE / "applications/protocol_member.py", self.brokers, "orders", topic, *settings]
        self.members.append(Program(self.cluster, f"member-{len(self.members)}", command))
        return self.members[-1]

    def await_group(self, what, is_so):
        group = {}

        def holds():
            group.clear()
            group.update(json.loads(self.quorate("group describe orders --json", check=False) or "{}"))
            return group and is_so(group)

        self.cluster.until(what, holds)
        return group

    def await_shares(self, *shares):
        def is_shared(group):
            owners = Counter(it["member"] for it in group["partitions"] if it["member"])
            return group["state"] == "Stable" and sorted(owners.values()) == list(shares)

        return self.await_group(f"the members have {shares} partitions", is_shared)

    def pass_records(self):
        for partition in range(PARTITIONS):
            self.values.append(f"value-{len(self.values)}")
            self.quorate(f"topic produce orders --partition {partition} {self.values[-1]}")
        self.cluster.until("all records are read", lambda: set(self.read()) >= set(self.values))
        self.await_group("they are committed", lambda group: [it["lag"] for it in group["partitions"]] == [0] * PARTITIONS)

    def read(self):
        return sorted(line for member in self.members for line in member.lines())


@pytest.mark.parametrize("strategy", ["cooperative-sticky", pytest.param("range", marks=pytest.mark.full)])
def test_a_live_group_migrates_in_both_directions(cluster, strategy):
    orders = Orders(cluster, 1)
    timeouts = "heartbeat.interval.ms=100", "session.timeout.ms=170000"
    orders.start("group.protocol=classic", f"partition.assignment.strategy={strategy}", *timeouts)
    orders.pass_records()
    new = orders.start()
    assert sorted(it["protocol"] for it in orders.await_shares(2, 2)["members"]) == ["classic", "consumer"]
    orders.pass_records()
    new.stop()
    orders.await_group("the group is classic again", lambda group: group["protocol"] == strategy)
    orders.await_shares(4)
    orders.pass_records()
    assert orders.read() == sorted(orders.values)


def test_a_pattern_follows_topics_that_appear_grow_and_vanish(cluster):
    orders = Orders(cluster, 1)
    member = orders.start(topic="^ord.*")
    orders.await_shares(4)
    for words, count in (("create words", 4), ("create ordinals --partitions 1", 5), ("alter ordinals --partitions 3", 7)):
        orders.quorate(f"topic {words}")
        orders.await_shares(count)
    orders.quorate("topic produce ordinals --partition 2 third")
    member.until("the new partition is read", lambda: member.lines() == ["third"])
    orders.quorate("topic delete ordinals")
    orders.await_shares(4)
    member.stop()
    orders.await_group("the group is empty", lambda group: group["state"] == "Empty")
    orders.quorate("group delete orders")


@pytest.mark.full
def test_a_static_member_and_the_node_restart_without_a_rebalance(cluster):
    orders = Orders(cluster, 1)
    static, _ = orders.start("group.instance.id=one"), orders.start()
    epoch = orders.await_shares(2, 2)["epoch"]
    static.stop()
    (node,) = cluster.nodes
    node.kill()
    node.start()
    cluster.await_ready(node)
    static.start()
    assert orders.await_shares(2, 2)["epoch"] == epoch
    orders.pass_records()


@pytest.mark.full
@pytest.mark.parametrize("client", ["librdkafka", "java", "franz-go"])
def test_a_group_outlives_its_coordinator_and_a_member(cluster, client):
    orders = Orders(cluster, 3, session_ms=15_000)
    victim, _ = orders.start(client=client), orders.start(client=client)
    assert {it["protocol"] for it in orders.await_shares(2, 2)["members"]} == {"consumer"}
    orders.pass_records()

    def kill_coordinator():
        port = orders.broker.ask("FindCoordinator", 0, Key="orders")["Port"]
        return [node.kill() for node in cluster.nodes if node.kafka_port == port]

    cluster.until("the coordinator is killed", kill_coordinator)
    orders.pass_records()
    victim.kill()
    orders.await_shares(4)
    orders.pass_records()
    victim.start()
    orders.await_shares(2, 2)
    orders.pass_records()


@pytest.mark.full
def test_a_restored_group_has_no_members_and_goes_on_at_the_offsets_of_the_backup(cluster):
    orders, backup = Orders(cluster, 1), cluster.directory / "backup"
    (node,), members = cluster.nodes, [orders.start("group.instance.id=one"), orders.start(topic="^ord.*")]
    orders.await_shares(2, 2)
    orders.pass_records()
    cluster.until("the backup is saved", lambda: node.command("snapshot", "save", str(backup)) is not None)
    orders.pass_records()
    monitor = Monitor(orders.broker, "orders")
    for member in members:
        member.kill()

    orders.brokers = addresses(restore(cluster, backup, 3, node.arguments))
    group = orders.await_group("the group is back", bool)
    assert (group["state"], group["members"]) == ("Empty", [])
    monitor.broker = connect(cluster, cluster.nodes[0])
    _group, *commits = monitor.take(1 + PARTITIONS)
    assert [it[:3] for it in commits] == [["orders", index, 1] for index in range(PARTITIONS)]
    orders.start("group.instance.id=one")
    orders.start(topic="^ord.*")
    orders.await_shares(2, 2)
    orders.pass_records()
    assert orders.read() == sorted(orders.values)


@pytest.mark.full
def test_a_transaction_cannot_commit_for_a_partition_that_has_moved(cluster):
    broker = connect(cluster, *cluster.start_kafka(1))
    a, b = prepare(broker, "orders")
    first = a.join()["MemberEpoch"]
    b.join()
    a.await_partitions(1)
    a.acknowledge()
    producer = broker.ask("InitProducerId", 4, TransactionalId="orders", TransactionTimeoutMs=600_000)
    fields = {name: producer[name] for name in ("ProducerId", "ProducerEpoch")}
    fields |= {"TransactionalId": "orders", "GroupId": "orders", "MemberId": "a", "GenerationId": first}
    for index, expected in enumerate([set(), {ILLEGAL_GENERATION}]):
        topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": index}]}]
        assert error_codes(broker.ask("TxnOffsetCommit", 5, Topics=topics, **fields)) == expected


@pytest.mark.full
def test_a_member_sees_only_what_its_acls_allow_at_each_heartbeat(cluster):
    (node,) = cluster.start_kafka(1, ["--bcrypt-cost", "4"])
    assert all(node.command("user", "add", f"{user}:{SECRET}") for user in ("root", "bob"))
    assert node.command("user", "grant-role", "root", "root") and node.command("auth", "enable")
    root, bob = connect(cluster, node, "root"), connect(cluster, node, "bob")
    (other, _), member = prepare(root, "orders"), Member(bob, "orders", "bob")
    assert member.join()["ErrorCode"] == described(bob, "orders")["ErrorCode"] == GROUP_REFUSED
    root.ask("CreateAcls", 3, Creations=[acl(GROUP, "orders", READ, "bob")])
    other.join()
    assert member.join()["ErrorCode"] == described(bob, "orders")["ErrorCode"] == TOPIC_REFUSED
    other.beat(MemberEpoch=-1)
    assert member.join(SubscribedTopicNames=[], SubscribedTopicRegex=".*")["Assignment"] == {"TopicPartitions": []}
    root.ask("CreateAcls", 3, Creations=[acl(TOPIC, "orders", READ, "bob")])
    member.await_partitions(2)
    root.ask("CreateAcls", 3, Creations=[acl(GROUP, "orders", READ, "bob", DENY)])
    assert member.beat()["ErrorCode"] == GROUP_REFUSED


@pytest.mark.full
def test_the_configs_of_a_group_overrule_the_settings_of_the_cluster(cluster):
    orders, name = Orders(cluster, 1), "consumer.heartbeat.interval.ms"
    broker, resource = orders.broker, {"ResourceType": GROUP_RESOURCE, "ResourceName": "orders"}

    def tool(words):
        words += f" --group orders --bootstrap-server {orders.brokers}"
        command = java("org.apache.kafka.tools.ConfigCommand", *words.split())
        return subprocess.check_output(command, text=True, timeout=WITHIN_S)

    def intervals():
        return [Member(broker, group, "a").join()["HeartbeatIntervalMs"] for group in ("orders", "other")]

    await_coordinator(broker, "other")
    tool(f"--alter --add-config {name}=7000")
    for wrong in {"Name": name, "Value": "0"}, {"Name": "min.session.timeout.ms", "Value": "1"}:
        assert error_codes(broker.ask("AlterConfigs", 2, Resources=[resource | {"Configs": [wrong]}])) == {INVALID_CONFIG}
    assert intervals() == [7000, 200]
    assert f"{name}=7000" in tool("--describe")
    assert not error_codes(broker.ask("AlterConfigs", 2, Resources=[resource]))
    assert intervals() == [200, 200]


@pytest.mark.full
def test_the_consumer_protocol_is_refused_until_the_last_member_is_upgraded(cluster, release_below):
    newer, cluster.binary = cluster.binary, release_below(18)
    nodes = cluster.start_kafka(3)
    cluster.binary = newer
    for node in nodes:
        node.kill()
        node.program = newer
        node.start()
        cluster.await_ready(node)
        member = Member(connect(cluster, node), "orders", "a")
        code = 0 if node is nodes[-1] else UNSUPPORTED_VERSION
        cluster.until(f"a join gets the code {code}", lambda it=member, code=code: it.join()["ErrorCode"] == code)
