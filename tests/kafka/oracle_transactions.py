"""The cases of `compare.py` for transactions. See `oracle_cases.py`.

Produce from version 12 on, and EndTxn and TxnOffsetCommit from version 5 on, belong to the protocol of KIP-890.
"""

from __future__ import annotations

from typing import Any

from kafka_connection import LATEST, Connection, produce_request, until
from kafka_protocol import COVERED, TIME, Message, batch, batches
from oracle_cases import COORDINATOR_ERRORS, Replies, await_coordinator, case, stable_member, wrong_members

CONCURRENT_TRANSACTIONS = 51
TRANSACTIONAL, CONTROL = 16, 32
TIMEOUT_MS = 600_000


class Producer:
    """A transactional producer, with a topic of two partitions and a group of the same name."""

    def __init__(self, broker: Connection, name: str, is_new: bool = False) -> None:
        self.broker, self.name, self.is_new = broker, name, is_new
        self.id, self.epoch, self.sequences = -1, -1, [0, 0]
        broker.create_topic(name, 2)
        await_coordinator(broker, name)
        until("there is a coordinator", lambda: not broker.ask("FindCoordinator", 1, Key=name, KeyType=1)["ErrorCode"])
        assert self.init()["ErrorCode"] == 0

    def patiently(self, api: str, version: int, **fields: Any) -> Message:
        """The first answer that does not ask for a retry."""
        answers: list[Message] = []

        def is_final() -> bool:
            answers.append(self.broker.ask(api, version, **fields))
            return answers[-1]["ErrorCode"] not in (*COORDINATOR_ERRORS, CONCURRENT_TRANSACTIONS)

        until(f"{api} is answered", is_final)
        return answers[-1]

    def adopt(self, answer: Message) -> Message:
        if not answer["ErrorCode"] and "ProducerEpoch" in answer:
            self.id, self.epoch, self.sequences = answer["ProducerId"], answer["ProducerEpoch"], [0, 0]
        until("the markers are written", lambda: not self.describe()["TransactionState"].startswith("Prepare"))
        return answer

    def identity(self, **fields: Any) -> Message:
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch} | fields

    def strangers(self) -> dict[str, Message]:
        return {
            "unknown id": {"TransactionalId": f"{self.name}-no"},
            "wrong producer": {"ProducerId": self.id + 1_000_000},
            "future epoch": {"ProducerEpoch": self.epoch + 5},
        }

    def init(self, version: int = 4, **fields: Any) -> Message:
        fields = {"TransactionalId": self.name, "TransactionTimeoutMs": TIMEOUT_MS} | fields
        return self.adopt(self.patiently("InitProducerId", version, **fields))

    def add(self, *partitions: int, version: int = 3, topic: str = "", **fields: Any) -> Message:
        fields = self.identity(Topics=[{"Name": topic or self.name, "Partitions": partitions}], **fields)
        return self.broker.ask("AddPartitionsToTxn", version, **{f"V3AndBelow{name}": it for name, it in fields.items()})

    def produce(self, partition: int = 0, version: int = 0, **header: int) -> Message:
        header = {"producer": self.id, "epoch": self.epoch, "sequence": self.sequences[partition]} | header
        request = produce_request(self.name, batch(b"a", key=b"key", times=(), attributes=TRANSACTIONAL, **header), partition)
        answer = self.broker.ask("Produce", version or (12 if self.is_new else 11), TransactionalId=self.name, **request)
        result: Message = answer["Responses"][0]["PartitionResponses"][0]
        self.sequences[partition] += not result["ErrorCode"] and header["sequence"] == self.sequences[partition]
        return result

    def write(self, partition: int = 0) -> Message:
        if not self.is_new:
            self.add(partition)
        return self.produce(partition)

    def add_group(self, version: int = 3, **fields: Any) -> Message:
        return self.broker.ask("AddOffsetsToTxn", version, **self.identity(GroupId=self.name) | fields)

    def commit_offset(self, offset: int, version: int, topic: str = "", **fields: Any) -> Message:
        partition = {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedMetadata": "note"}
        topics = [{"Name": topic or self.name, "Partitions": [partition]}]
        return self.broker.ask("TxnOffsetCommit", version, **self.identity(GroupId=self.name, Topics=topics) | fields)

    def offsets(self) -> list[Message]:
        topics = [{"Name": self.name, "PartitionIndexes": [0, 1]}]
        return [self.broker.ask("OffsetFetch", 7, GroupId=self.name, Topics=topics, RequireStable=it) for it in (False, True)]

    def end(self, commits: bool, version: int | None = None, **fields: Any) -> Message:
        version = (5 if self.is_new else 3) if version is None else version
        return self.adopt(self.broker.ask("EndTxn", version, **self.identity(Committed=commits, **fields)))

    def describe(self) -> Message:
        state: Message = self.broker.ask("DescribeTransactions", 0, TransactionalIds=[self.name])["TransactionStates"][0]
        return state

    def fetch(self, offset: int = 0, isolation: int = 1, version: int = 12) -> Message:
        """Batches are shown without the producer's id, and markers without the broker's time and value."""
        answer = self.broker.ask("Fetch", version, IsolationLevel=isolation, **self.broker.fetch_request(self.name, offset))
        found: Message = answer["Responses"][0]["Partitions"][0]
        shown = []
        for base, covered in batches(found.pop("Records") or b""):
            attributes, delta, _, _, _, epoch, sequence, count = COVERED.unpack_from(covered)
            records = covered[COVERED.size :]
            # After the length, attributes, time and offset come the length of the key and its four bytes.
            shown.append([base, attributes, delta, epoch, sequence, count, records[4:9] if attributes & CONTROL else records])
        return found | {"Batches": shown}


@case("InitProducerId")
def txn_init(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name)
    yield "new", producer.describe()
    yield "again", producer.init(version)
    yield "no timeout", producer.init(version, TransactionTimeoutMs=0)
    yield "long timeout", producer.init(version, TransactionTimeoutMs=1 << 30)
    yield "empty id", producer.init(version, TransactionalId="")
    if version >= 3:
        old = producer.identity()
        yield "own epoch", producer.init(version, **old)
        yield "own epoch, repeated", producer.init(version, **old)
        yield "old epoch", producer.init(version, **old | {"ProducerEpoch": 0})
        yield "wrong producer", producer.init(version, **producer.identity(ProducerId=producer.id + 1_000_000))


@case("InitProducerId")
def txn_fencing(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name)
    producer.write()
    old = producer.epoch
    yield "successor", producer.init(version)["ErrorCode"]
    yield "is newer", producer.epoch > old
    yield "add", producer.add(0, ProducerEpoch=old)
    yield "produce", producer.produce(epoch=old, sequence=1)
    yield "add group", producer.add_group(ProducerEpoch=old)
    yield "commit", producer.end(True, ProducerEpoch=old)
    yield "aborted", producer.fetch()


@case("AddPartitionsToTxn")
def txn_add_partitions(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name)
    yield "unknown partition", producer.add(0, 2, version=version)
    yield "unknown topic", producer.add(0, version=version, topic=f"{name}-no")
    for label, fields in producer.strangers().items():
        yield label, producer.add(0, version=version, **fields)
    yield "nothing was added", producer.describe()
    yield "one", producer.add(0, version=version)
    yield "both", producer.add(0, 1, version=version)
    yield "added", producer.describe()


@case("Produce")
def txn_produce(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, version >= 12)
    yield "not added", producer.produce(1, version)
    if not producer.is_new:
        producer.add(0)
    yield "first", producer.produce(0, version)
    yield "duplicate", producer.produce(0, version, sequence=0)
    yield "gap", producer.produce(0, version, sequence=5)
    yield "plain", broker.produce(name, batch(b"b"), version)
    yield "commit", producer.end(True)
    yield "late", producer.produce(0, version, epoch=0, sequence=1)
    yield "stored", producer.fetch()


@case("EndTxn")
def txn_end(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, version >= 5)
    yield "commit of nothing", producer.end(True, version)
    yield "abort of nothing", producer.end(False, version)
    for commits in (True, False):
        verb = "commit" if commits else "abort"
        producer.write()
        for label, fields in producer.strangers().items():
            yield f"{verb}, {label}", producer.end(commits, version, **fields)
        epoch = producer.epoch
        yield verb, producer.end(commits, version)
        yield f"{verb}, repeated", producer.end(commits, version, ProducerEpoch=epoch)
        yield f"{verb}, reversed", producer.end(not commits, version, ProducerEpoch=epoch)
        yield f"{verb}, state", producer.describe()
    yield "stored", producer.fetch()


@case("Fetch")
def txn_fetch(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, is_new=True)
    for commits in (False, True, False):
        producer.write()
        broker.produce(name, batch(b"plain"))
        producer.end(commits)
    producer.write()
    broker.produce(name, batch(b"held back"))
    for offset in (0, 1, 3, 8, 9, 10, 11):
        yield f"committed from {offset}", producer.fetch(offset, 1, version)
    yield "uncommitted", producer.fetch(0, 0, version)


@case("ListOffsets")
def txn_list_offsets(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, is_new=True)
    producer.write()
    broker.produce(name, batch(b"held back", times=[10]))
    for isolation in (0, 1):
        for label, time in (("end", LATEST), ("time", TIME + 5)):
            topics = [{"Name": name, "Partitions": [{"Timestamp": time}]}]
            fields = {"ReplicaId": -1, "IsolationLevel": isolation, "Topics": topics, "TimeoutMs": TIMEOUT_MS}
            yield f"{label}, isolation {isolation}", broker.ask("ListOffsets", version, **fields)


@case("AddOffsetsToTxn")
def txn_add_offsets(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name)
    for label, fields in producer.strangers().items():
        yield label, producer.add_group(version, **fields)
    yield "added", producer.add_group(version)
    yield "repeated", producer.add_group(version)
    yield "state", producer.describe()["TransactionState"]
    yield "commit", producer.end(True)


@case("TxnOffsetCommit")
def txn_commit_offsets(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, version >= 5)
    if not producer.is_new:
        yield "not added", producer.commit_offset(1, version)
    for offset, commits in ((2, True), (3, False)):
        if not producer.is_new:
            producer.add_group()
        yield f"offset {offset}", producer.commit_offset(offset, version)
        yield f"offset {offset}, pending", producer.offsets()
        producer.end(commits)
        yield f"offset {offset}, ended", producer.offsets()
    if not producer.is_new:
        producer.add_group()
    yield "unknown topic", producer.commit_offset(4, version, f"{name}-no")
    member = stable_member(broker, name)
    yield "member", producer.commit_offset(5, version, **member)
    for label, wrong in wrong_members(member) if version >= 3 else ():
        if wrong["GroupId"] == name:
            yield label, producer.commit_offset(6, version, **wrong)
    producer.end(True)
    yield "at last", producer.offsets()


@case("DescribeProducers")
def txn_describe_producers(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, is_new=True)

    def describe(topic: str = name) -> Message:
        return broker.ask("DescribeProducers", version, Topics=[{"Name": topic, "PartitionIndexes": [0, 1, 2]}])

    producer.write()
    producer.write()
    yield "open", describe()
    producer.end(True)
    yield "ended", describe()
    yield "unknown topic", describe(f"{name}-no")


@case("DescribeTransactions")
def txn_describe(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, is_new=True)
    producer.write(1)
    yield "open", broker.ask("DescribeTransactions", version, TransactionalIds=[name, f"{name}-no"])
    yield "empty id", broker.ask("DescribeTransactions", version, TransactionalIds=[""])


@case("ListTransactions")
def txn_list(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, is_new=True)
    producer.write()
    filters: dict[str, Message] = {
        "all": {},
        "ongoing": {"StateFilters": ["Ongoing", "NoSuchState"]},
        "empty": {"StateFilters": ["Empty"]},
        "only an unknown state": {"StateFilters": ["NoSuchState"]},
        "long ones": {"DurationFilter": TIMEOUT_MS},
    }
    for label, fields in filters.items():
        yield label, broker.ask("ListTransactions", version, ProducerIdFilters=[producer.id], **fields)


@case("EndTxn")
def txn_timeout(broker: Connection, version: int, name: str) -> Replies:
    producer = Producer(broker, name, is_new=version >= 5)
    producer.init(TransactionTimeoutMs=1)
    producer.add(0)
    until("it is aborted", lambda: producer.describe()["TransactionState"] == "CompleteAbort")
    old = producer.identity()
    yield "state", producer.describe()
    yield "produce", producer.produce()["ErrorCode"]
    yield "commit", producer.end(True, version)
    yield "abort", producer.end(False, version)
    yield "new epoch", producer.init(**old)
