"""The columns of the table: one class for each kind of data.

A column writes entries with the numbers 1, 2, 3 and so on. An entry has several parts, such as one key in each shard. Data that
can expire lasts for a day, so that a wrong clock would destroy it.
"""

import json
import random
import re
from base64 import b64decode
from itertools import count
from uuid import UUID

from eventual_keys import declare
from guarantee_clients import Failed, NotYet, accepted
from kafka_connection import produce_request
from kafka_protocol import COVERED, batch, batches, crc32c
from oracle_transactions import CONTROL, TIMEOUT_MS, TRANSACTIONAL
from restoring import await_ranges, b64
from steady_load import TAGS
from tracked_orders import LOG, QUEUE, fields
from tracked_topic import Topic

DAY_S = 86_400
COORDINATORS = 16
# The group of all members. It is no keyspace of `shards topology`.
ROOT = "root"


class Column:
    """A ledger of acknowledged entries. A subclass has `create`, `put` and `get`."""

    # The keyspaces that store the column's data, by their names in `shards topology`.
    keyspaces = ()
    # Whether the parts of an entry are written in one transaction.
    is_atomic = False
    # Whether a read may lack an acknowledged entry for a while.
    may_lag = False
    # The feature level that the members must know.
    level = 0

    def __init__(self, cluster, replicas):
        self.cluster, self.replicas, self.name = cluster, replicas, type(self).__name__
        self.numbers, self.acknowledged = count(1), set()
        # Entries that the cluster may have or lack.
        self.uncertain = set()

    def create(self, client):
        """Prepares the cluster for the first entry. It may be repeated after a failure."""

    def put(self, client, number):
        """Makes one attempt to write an entry. A further attempt must not write it twice."""
        raise NotImplementedError

    def get(self, client):
        """The numbers of the stored entries, in one list for each part."""
        raise NotImplementedError

    def resume_after_restore(self, client):
        """Does what docs/operate/backup.md asks of this column's clients."""

    def write(self, client):
        number = next(self.numbers)
        client.patiently(f"{self.name} takes entry {number}", lambda it: self.put(it, number))
        self.acknowledged.add(number)

    def check(self, client):
        """Each part has every acknowledged entry once, and no entry that was refused or never written."""

        def read(client):
            parts = [sorted(part) for part in self.get(client)]
            lost = [sorted(self.acknowledged - set(part)) for part in parts]
            if self.may_lag and any(lost):
                raise NotYet(f"its parts lack {lost}")
            return parts, lost

        parts, lost = client.patiently(f"{self.name} is read", read)
        where = f"{self.name} on {client.node.name}"
        assert parts and not any(lost), f"{where} has lost {lost}"
        for part in parts:
            assert len(set(part)) == len(part), f"{where} has an entry twice: {part}"
            assert set(part) <= self.acknowledged | self.uncertain, f"{where} has more than was acknowledged: {part}"
            assert part == parts[0] or not self.is_atomic, f"{where} has a torn entry: {parts}"

    def roll_back(self, kept):
        """Only these entries must have survived."""
        self.uncertain |= self.acknowledged - kept
        self.acknowledged = set(kept)


class EtcdKeys(Column):
    """Two keys in one transaction, with a lease."""

    keyspaces, is_atomic = (ROOT,), True
    # In a cluster with shards, these are in different ones.
    PREFIXES = ("!/", "~/")

    def create(self, client):
        self.lease = client.post("/v3/lease/grant", TTL=DAY_S)["ID"]

    def put(self, client, number):
        create_keys(client, [f"{prefix}{number}" for prefix in self.PREFIXES], payload(number), self.lease)

    def get(self, client):
        ends = [{"key": b64(it), "range_end": b64(it[:-1] + "0")} for it in self.PREFIXES]
        ranges = [{"request_range": it | {"serializable": client.is_stale}} for it in ends]
        found = [it["response_range"].get("kvs", []) for it in client.post("/v3/kv/txn", success=ranges)["responses"]]
        return [[number_of(b64decode(it["value"])) for it in keys] for keys in found]


class EtcdShards(EtcdKeys):
    keyspaces = ("etcd",)

    def create(self, client):
        await_ranges(self.cluster, client.node, 2, self.replicas)
        super().create(client)


class RedisKeys(Column):
    """A field in each of four hashes, in one transaction across the shards."""

    keyspaces, is_atomic = ("redis",), True

    def put(self, client, number):
        client.transaction(*(it for tag in TAGS for it in (("HSET", tag, number, payload(number)), ("EXPIRE", tag, DAY_S))))

    def get(self, client):
        return [list(map(number_of, values)) for values in client.transaction(*(("HVALS", tag) for tag in TAGS))]


class TasksAndEvents(Column):
    """A task that is due tomorrow and an event, in one transaction."""

    keyspaces, is_atomic = ("redis",), True

    def put(self, client, number):
        task = ("TASK.ADD", QUEUE, number, payload(number), "IN", DAY_S * 1000)
        client.transaction(task, ("EVENT.APPEND", LOG, "orders", "ANY", number, "placed", payload(number)))

    def get(self, client):
        last = max(self.acknowledged | self.uncertain) + 1
        reads = [("EVENT.READ", LOG, "orders", 1, "COUNT", last), *(("TASK.INFO", QUEUE, it) for it in range(1, last + 1))]
        claim, events, *tasks = client.transaction(("GET", "missing") if client.is_stale else ("TASK.CLAIM", QUEUE, 1), *reads)
        assert claim is None, f"a task is due too early: {claim}"
        return [[number_of(event[-1]) for event in events], [number_of(fields(task)["payload"]) for task in tasks if task]]


class EventualKeys(Column):
    """A member of each of eight sets. Reads and writes wait for a majority of the homes."""

    keyspaces, may_lag = ("eventual",), True
    KEYS = tuple(f"cart:{number}" for number in range(8))

    def create(self, client):
        majority = self.replicas // 2 + 1
        declare(self.cluster, "cart:", self.replicas, majority, majority)

    def put(self, client, number):
        client.redis(*(("SADD", key, payload(number)) for key in self.KEYS))

    def get(self, client):
        return [list(map(number_of, members)) for members in client.redis(*(("SMEMBERS", key) for key in self.KEYS))]


class Topics(Column):
    """A record in each partition, from an idempotent producer. The topic and the brokers keep their ids."""

    keyspaces = ("topic/orders",)
    PARTITIONS = 6

    def create(self, client):
        self.topic = Topic(self.cluster, "orders", self.PARTITIONS, self.replicas)
        self.id, self.broker_ids = self.topic.metadata()["TopicId"], {}
        self.producer, self.sent = self.topic.producer, [[] for _ in range(self.PARTITIONS)]

    def resume_after_restore(self, client):
        before, self.producer = self.producer, client.kafka("InitProducerId", 2, TransactionalId=None)["ProducerId"]
        assert self.producer > before, "a producer id is given out again"
        self.sent = [[] for _ in range(self.PARTITIONS)]

    def put(self, client, number):
        for partition, sent in enumerate(self.sent):
            if number not in sent:
                records = batch(payload(number).encode(), producer=self.producer, epoch=0, sequence=len(sent))
                client.at_leader("orders", partition, lambda it, new=records, at=partition: it.produce("orders", new, partition=at))
                sent.append(number)

    def get(self, client):
        known = client.metadata("orders")
        assert known["Topics"][0]["TopicId"] == self.id, "the topic has another id"
        for broker in known["Brokers"]:
            assert self.broker_ids.setdefault(broker["Port"], broker["NodeId"]) == broker["NodeId"], "a broker has another id"
        parts = [[number_in(it) for it in read_partition(client, "orders", index)] for index in range(self.PARTITIONS)]
        assert all(part == sorted(part) for part in parts), f"records are out of order: {parts}"
        return parts


class GroupsAndTransactions(Column):
    """A transaction with a record and an offset. Then a plain commit of that offset in one group of each coordinator."""

    keyspaces = ("kafka-coordinators", "topic/results")
    ID = "worker"
    GROUPS = tuple({crc32c(name.encode()) % COORDINATORS: name for name in map("group-{}".format, range(100))}.values())

    def create(self, client):
        Topic(self.cluster, "results", 1, self.replicas)
        self.producer = None

    def resume_after_restore(self, client):
        self.producer = None

    def put(self, client, number):
        # After a failure, a new epoch ends the open transaction. The offset then tells whether that was committed.
        producer, self.producer = self.producer, None
        is_committed = False
        if producer is None:
            producer = client.kafka("InitProducerId", 4, TransactionalId=self.ID, TransactionTimeoutMs=TIMEOUT_MS)
            is_committed = self.offset(client, self.ID) == number
        if not is_committed:
            producer = self.transact(client, number, producer["ProducerId"], producer["ProducerEpoch"])
        broker = client.broker()
        for group in self.GROUPS:
            broker.send("OffsetCommit", 8, GroupId=group, Topics=self.offsets(number))
        accepted([broker.receive() for _ in self.GROUPS])
        self.producer = producer

    def transact(self, client, number, producer, epoch):
        """Returns the producer's next epoch."""
        identity = {"TransactionalId": self.ID, "ProducerId": producer, "ProducerEpoch": epoch}
        records = batch(payload(number).encode(), attributes=TRANSACTIONAL, producer=producer, epoch=epoch, sequence=0)
        request = produce_request("results", records)
        client.at_leader("results", 0, lambda it: it.ask("Produce", 12, TransactionalId=self.ID, **request))
        client.kafka("TxnOffsetCommit", 5, GroupId=self.ID, Topics=self.offsets(number), **identity)
        return client.kafka("EndTxn", 5, Committed=True, **identity)

    def get(self, client):
        offset, committed, pending = self.offset(client, self.ID), [], []
        for covered in read_partition(client, "results", 0):
            if COVERED.unpack_from(covered)[0] & CONTROL:
                # The key of a marker ends with 1 for a commit, and with 0 for an abort.
                committed += pending if covered[COVERED.size + 8] else []
                pending = []
            else:
                pending.append(number_in(covered))
        if pending:
            raise NotYet(f"the transaction of {pending} has no marker")
        assert offset == max(committed, default=-1), f"a transaction is torn: offset {offset}, records {committed}"
        return [committed, *(range(1, self.offset(client, group) + 1) for group in self.GROUPS)]

    @staticmethod
    def offsets(number):
        return [{"Name": "results", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": number, "CommittedMetadata": payload(number)}]}]

    @staticmethod
    def offset(client, group):
        topics = [{"Name": "results", "PartitionIndexes": [0]}]
        (found,) = client.kafka("OffsetFetch", 7, GroupId=group, Topics=topics, RequireStable=True)["Topics"][0]["Partitions"]
        assert found["CommittedOffset"] in (-1, found["Metadata"] and number_of(found["Metadata"].encode())), found
        return found["CommittedOffset"]


class Feeds(Column):
    """An etcd key and a Redis key, which are read from the topics of two feeds."""

    may_lag = True
    SOURCES = ("etcd", "redis")
    generation = 0

    @property
    def topics(self):
        return [f"{source}-changes-{self.generation}" for source in self.SOURCES]

    @property
    def keyspaces(self):
        return [f"topic/{topic}" for topic in self.topics]

    def create(self, client):
        known = self.states(client)
        for source, topic in zip(self.SOURCES, self.topics):
            if topic not in known:
                client.command("feed", "create", "--keyspace", source, "--prefix", "fed/", "--topic", topic, "--contents")

    def replace(self, client):
        """Begins new feeds on new topics."""
        self.generation += 1
        client.patiently("new feeds are created", self.create)

    def resume_after_restore(self, client):
        if not self.has_stopped(client):
            raise NotYet("the restore has not stopped the feeds")
        self.replace(client)

    def states(self, client):
        return {feed["topic"]: feed["state"] for feed in json.loads(client.command("feed", "list", "--json"))}

    def has_stopped(self, client):
        states = self.states(client)
        return all(states[topic] == "stopped" for topic in self.topics)

    def put(self, client, number):
        create_keys(client, [f"fed/{number}"], payload(number))
        client.redis(("SET", f"fed/{number}", payload(number), "NX"))

    def get(self, client):
        stored = (b"".join(read_partition(client, topic, 0)) for topic in self.topics)
        return [list(map(number_of, PAYLOAD.findall(records))) for records in stored]


class Registry(Column):
    """An instance with a passing check, and a configuration key. A session holds a lock all the time."""

    def create(self, client):
        self.session = client.consul("PUT", "session/create", {"TTL": f"{DAY_S}s"})["ID"]
        assert client.consul("PUT", f"kv/lock?acquire={self.session}"), "the lock is taken"

    def put(self, client, number):
        check = {"TTL": f"{DAY_S}s", "Status": "passing"}
        client.consul("PUT", "agent/service/register", {"Name": "web", "ID": str(number), "Check": check})
        client.consul("PUT", f"kv/settings/{number}", payload(number).encode())

    def get(self, client):
        lock, *settings = client.consul("GET", f"kv/?recurse&{client.consistency}")
        assert lock.get("Session") == self.session, f"the session has lost its lock: {lock}"
        instances = client.consul("GET", f"health/service/web?passing&{client.consistency}")
        return [[int(it["Service"]["ID"]) for it in instances], [number_of(b64decode(it["Value"])) for it in settings]]


class Hosts(Column):
    """An instance with the same id on each of two hosts. Each host keeps its lease, and a session without a TTL.

    The column sends the calls of an agent itself. A real agent would register lost instances again, and hide the loss.
    """

    level = 19
    NAMES = ("a", "b")

    def create(self, client):
        for name in self.NAMES:
            self.beat(client, name)
        self.sessions = [client.consul("PUT", "session/create", host=name)["ID"] for name in self.NAMES]

    @staticmethod
    def beat(client, name):
        client.consul("PUT", "agent/heartbeat", {"Node": name, "ID": str(UUID(name * 32)), "Address": "127.0.0.1", "TTL": "1h"})

    def put(self, client, number):
        for name in self.NAMES:
            self.beat(client, name)
            client.consul("PUT", "agent/service/register", {"Name": "exporter", "ID": str(number)}, name)

    def get(self, client):
        instances = client.consul("GET", f"health/service/exporter?passing&{client.consistency}")
        sessions = [client.consul("GET", f"session/info/{it}?{client.consistency}") for it in self.sessions]
        assert all(sessions), "a host has lost its session"
        return [[int(it["Service"]["ID"]) for it in instances if it["Node"]["Node"] == name] for name in self.NAMES]


# The registry is stored among etcd's keys, so their column names its keyspace.
COLUMNS = (EtcdKeys, EtcdShards, RedisKeys, TasksAndEvents, EventualKeys, Topics, GroupsAndTransactions, Feeds, Registry, Hosts)
PAYLOAD = re.compile(rb"<\d+:[0-9a-f]+>")


def payload(number):
    """About 2 kB that do not compress below 1 kB."""
    return f"<{number}:{random.Random(number).randbytes(1000).hex()}>"


def number_of(value):
    number = int(value[1 : value.index(b":")])
    assert value == payload(number).encode(), f"entry {number} has changed: {value}"
    return number


def number_in(covered):
    (value,) = PAYLOAD.findall(covered)
    return number_of(value)


def create_keys(client, keys, value, lease=0):
    """Writes etcd keys in one transaction, unless the first exists."""
    is_new = {"key": b64(keys[0]), "target": "VERSION", "version": 0}
    puts = [{"request_put": {"key": b64(key), "value": b64(value), "lease": lease}} for key in keys]
    client.post("/v3/kv/txn", compare=[is_new], success=puts)


def read_partition(client, topic, partition):
    """All batches of a partition, each from the first byte that its CRC covers."""
    found, offset = [], 0
    while True:
        answer = client.at_leader(topic, partition, lambda it, start=offset: it.fetch(topic, start, Partition=partition))
        fetched = list(batches(answer["Records"] or b""))
        for base, covered in fetched:
            found.append(covered)
            offset = base + COVERED.unpack_from(covered)[1] + 1
        if offset >= answer["HighWatermark"]:
            return found
        if not fetched:
            raise Failed(f"{topic} gives no record at {offset}: {answer}")
