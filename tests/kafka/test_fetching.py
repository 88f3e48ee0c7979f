"""Fetch sessions, fetching from a follower in the consumer's zone, and leader hints."""

from contextlib import closing, suppress

import pytest
from clusters import NO_ELECTIONS, broker_count
from kafka_connection import SECRET, WITHIN_S, Connection, error_codes, produce_request
from kafka_programs import HERE, java, python_clients
from kafka_protocol import batch, batches
from nodes import KAFKA_PORT_OFFSET
from oracle_access import DENY, READ, TOPIC, acl
from oracle_fetching import FetchSession, partitions_in
from partitions import Network
from running_programs import Program, addresses
from tracked_topic import Topic

OUT_OF_RANGE, NOT_LEADER, TOPIC_REFUSED, NO_SESSION, FENCED_EPOCH = 1, 6, 29, 70, 74
TRANSACTIONAL = 16
SESSION_MEMORY = 'quorate_memory_pool_reserved_bytes{pool="subscriptions"}'


def connect(cluster, node, user=None):
    return cluster.cleanup.enter_context(closing(Connection(node.kafka_port, user)))


def offsets_in(partition):
    return [offset for offset, _ in batches(partition["Records"])]


class Zones:
    """A partition with one record and a replica on each node. Each node's zone has the node's name."""

    def __init__(self, cluster):
        self.cluster, nodes = cluster, cluster.nodes
        cluster.until("all are brokers", lambda: all(broker_count(node) == len(nodes) for node in nodes))
        cluster.until("the balancer is off", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
        self.topic = Topic(cluster, "orders", replicas=len(nodes))
        self.topic.write()
        ids = {port: number for number, port in self.topic.all_ports().items()}
        self.ids, self.topic_id = {node: ids[node.kafka_port] for node in nodes}, self.topic.metadata()["TopicId"]
        for node in nodes:
            cluster.until("the replica serves its zone", lambda it=node: offsets_in(self.fetch(it, 0)) == [0])
        port = self.topic.leader_port(0)
        self.leader, self.follower, *self.others = sorted(nodes, key=lambda it: it.kafka_port != port)

    def request(self, offset, epoch=-1):
        wanted = {"FetchOffset": offset, "PartitionMaxBytes": 1 << 20, "CurrentLeaderEpoch": epoch}
        return {"Topics": [{"TopicId": self.topic_id, "Partitions": [wanted]}]}

    def fetch(self, node, offset, epoch=-1, **fields):
        """The partition's answer on a new connection, by default for a consumer in the node's zone."""
        with closing(Connection(node.kafka_port)) as broker:
            return partitions_in(broker.ask("Fetch", 16, **self.request(offset, epoch) | {"RackId": node.name} | fields))[0]


def rack_of(index):
    return {"KAFKA_BROKER_RACK": f"n{index + 1}"}


def start_zones(cluster, count):
    cluster.start_kafka(count, NO_ELECTIONS, rack_of)
    return Zones(cluster)


def test_a_session_rotates_its_partitions_checks_rights_and_ends_with_its_connection(cluster):
    (node,) = cluster.start_kafka(1, ["--bcrypt-cost", "4"])
    assert all(node.command("user", "add", f"{user}:{SECRET}") for user in ("root", "bob"))
    assert node.command("user", "grant-role", "root", "root") and node.command("auth", "enable")
    root, bob = connect(cluster, node, "root"), connect(cluster, node, "bob")
    root.create_topic("orders", 3)
    assert not error_codes(root.ask("CreateAcls", 3, Creations=[acl(TOPIC, "orders", READ, "bob")]))
    session = FetchSession(bob, "orders")
    assert len(partitions_in(session.fetch({0: 0, 1: 0, 2: 0}))) == 3
    assert not partitions_in(session.fetch({}))
    assert node.metric(SESSION_MEMORY) > 0

    for index in range(3):
        assert not root.produce("orders", batch(b"a"), partition=index)["ErrorCode"]
    answers = [partitions_in(session.fetch({}, MaxBytes=1)) for _ in range(6)]
    assert [it["PartitionIndex"] for answer in answers for it in answer if it["Records"]] == [0, 1, 2, 0, 1, 2]
    assert root.ask("Fetch", 12, SessionId=session.id, SessionEpoch=session.epoch)["ErrorCode"] == NO_SESSION

    assert not error_codes(root.ask("CreateAcls", 3, Creations=[acl(TOPIC, "orders", READ, "bob", DENY)]))
    assert [(it["ErrorCode"], it["Records"]) for it in partitions_in(session.fetch({}))] == [(TOPIC_REFUSED, b"")] * 3
    bob.close()
    cluster.until("the session's memory is free", lambda: node.metric(SESSION_MEMORY) == 0)


def test_a_follower_serves_its_zone_and_names_the_leader_to_other_clients(cluster):
    zones = start_zones(cluster, 3)
    check_hints(zones)
    check_referrals(zones)
    check_transactions(zones)


def check_hints(zones):
    leader, broker, epoch = zones.leader, connect(zones.cluster, zones.follower), zones.topic.epoch()
    hint = {"LeaderId": zones.ids[leader], "LeaderEpoch": epoch}
    endpoint = {"NodeId": zones.ids[leader], "Host": "127.0.0.1", "Port": leader.kafka_port, "Rack": leader.name}
    produced = broker.ask("Produce", 10, **produce_request("orders", batch(b"a")))
    fetched = broker.ask("Fetch", 16, **zones.request(0))
    assert produced["NodeEndpoints"] == fetched["NodeEndpoints"] == [endpoint]
    for refused in produced["Responses"][0]["PartitionResponses"] + partitions_in(fetched):
        assert (refused["ErrorCode"], refused["CurrentLeader"]) == (NOT_LEADER, hint)
    fenced = zones.fetch(leader, 0, epoch - 1)
    assert (fenced["ErrorCode"], fenced["CurrentLeader"]) == (FENCED_EPOCH, hint)


def check_referrals(zones):
    leader, follower, broker = zones.leader, zones.follower, connect(zones.cluster, zones.leader)

    def at_leader():
        (found,) = partitions_in(broker.ask("Fetch", 16, RackId=follower.name, **zones.request(0)))
        return found["PreferredReadReplica"], offsets_in(found)

    zones.cluster.until("the leader names the follower", lambda: at_leader() == (zones.ids[follower], []))
    assert at_leader() == (-1, [0]), "a consumer that comes back without a record is served"
    refused = zones.fetch(follower, 99)
    assert (refused["ErrorCode"], refused["PreferredReadReplica"]) == (NOT_LEADER, zones.ids[leader])
    # The follower cannot know the leader of a newer epoch, so it names any replica in another zone.
    refused = zones.fetch(follower, 0, zones.topic.epoch() + 1)
    assert refused["ErrorCode"] == NOT_LEADER
    assert refused["PreferredReadReplica"] in [zones.ids[it] for it in (leader, *zones.others)]
    assert zones.fetch(leader, 99)["ErrorCode"] == OUT_OF_RANGE

    waiting = connect(zones.cluster, follower)
    waiting.send("Fetch", 16, RackId=follower.name, MinBytes=1, MaxWaitMs=WITHIN_S * 1000, **zones.request(1))
    zones.topic.write()
    assert offsets_in(partitions_in(waiting.receive())[0]) == [1]


def check_transactions(zones):
    topic, follower = zones.topic, zones.follower

    def at_coordinator(api, version, **fields):
        def port():
            return topic.ask(topic.any_port, lambda it: it.ask("FindCoordinator", 3, Key="writer", KeyType=1))["Port"]

        return topic.ask(port, lambda it: it.ask(api, version, TransactionalId="writer", **fields))

    def committed_when_end_is(end):
        zones.cluster.until("the follower has caught up", lambda: zones.fetch(follower, 0)["HighWatermark"] == end)
        found = zones.fetch(follower, 0, IsolationLevel=1)
        assert found == zones.fetch(zones.leader, 0, IsolationLevel=1)
        return offsets_in(found), found["LastStableOffset"], found["AbortedTransactions"]

    begun = at_coordinator("InitProducerId", 4, TransactionTimeoutMs=600_000)
    producer, epoch = begun["ProducerId"], begun["ProducerEpoch"]
    request = produce_request("orders", batch(b"a", attributes=TRANSACTIONAL, producer=producer, epoch=epoch, sequence=0))
    request["TransactionalId"] = "writer"
    topic.at_leader(0, lambda it: it.ask("Produce", 12, **request)["Responses"][0]["PartitionResponses"][0])
    assert committed_when_end_is(3) == ([0, 1], 2, [])
    at_coordinator("EndTxn", 5, ProducerId=producer, ProducerEpoch=epoch, Committed=False)
    assert committed_when_end_is(4) == ([0, 1, 2, 3], 4, [{"ProducerId": producer, "FirstOffset": 2}])


@pytest.mark.full
def test_a_follower_does_not_serve_a_record_that_only_it_and_the_leader_have(cluster):
    zones = start_zones(cluster, 5)
    records, answers = zones.topic.next_batch(0), []
    for node in zones.others:
        node.kill()
    connect(cluster, zones.leader).send("Produce", 12, **produce_request("orders", records))

    def has_given_up():
        with suppress(ConnectionError):
            answers.append(zones.fetch(zones.follower, 1, MinBytes=1, MaxWaitMs=200))
            return answers[-1]["ErrorCode"] == NOT_LEADER
        return True

    cluster.until("the follower sends its consumer away", has_given_up)
    print(f"the follower has answered {len(answers)} fetches")
    assert all(not it["Records"] and it["HighWatermark"] <= 1 and it["ErrorCode"] in (0, NOT_LEADER) for it in answers)
    for node in zones.others:
        node.start()
    zones.topic.write(records=records)
    zones.topic.ask(lambda: zones.follower.kafka_port, lambda _: zones.fetch(zones.follower, 2))
    cluster.until("the committed record is served", lambda: offsets_in(zones.fetch(zones.follower, 1)) == [1])


def consumer_command(client, brokers, rack):
    if client == "librdkafka":
        return [python_clients(), HERE / "applications/zone_consumer.py", brokers, "orders", rack]
    words = f"--bootstrap-server {brokers} --topic orders --partition 0 --offset 0"
    words += f" --command-property client.rack={rack} --command-property auto.offset.reset=none"
    words += " --formatter-property print.offset=true --formatter-property print.value=false"
    return java("org.apache.kafka.tools.consumer.ConsoleConsumer", *words.split())


@pytest.mark.full
@pytest.mark.parametrize("client", ["librdkafka", "java"])
def test_a_consumer_reads_in_its_zone_and_goes_on_when_that_follower_is_cut_off(cluster, client):
    network = Network(cluster, 3, ["--kafka", "--kafka-port-offset", str(KAFKA_PORT_OFFSET)], rack_of)
    zones = Zones(cluster)
    topic, follower = zones.topic, zones.follower
    # The follower's metadata grows old while it is cut off.
    topic.any_port = lambda: zones.leader.kafka_port
    served_before = follower.metric("quorate_kafka_fetch_same_zone_bytes")
    consumer = Program(cluster, client, consumer_command(client, addresses([zones.leader]), follower.name))

    def read():
        return [int(line.removeprefix("Offset:")) for line in consumer.lines() if line.startswith("Offset:")]

    def write_and_read():
        topic.write()
        consumer.until("the consumer has all records", lambda: len(read()) >= len(topic.written[0]))
        assert read() == list(range(len(topic.written[0])))

    def is_served_in_zone():
        write_and_read()
        return follower.metric("quorate_kafka_fetch_same_zone_bytes") > served_before

    cluster.until("the follower serves the consumer", is_served_in_zone)
    if client == "java":
        consumer.until("it has a session", lambda: follower.metric("quorate_kafka_fetch_incremental") > 0)
    network.split([follower])
    write_and_read()
    network.heal()
    write_and_read()
