"""The cases of `compare.py` for fetch sessions and racks. See `oracle_cases.py`."""

from __future__ import annotations

from typing import Any

from kafka_connection import Connection
from kafka_protocol import Message, batch
from oracle_cases import Replies, case, fill

SESSIONS_VERSION, TOPIC_IDS_VERSION = 7, 13


class FetchSession:
    """A client's side of a session for one topic."""

    def __init__(self, broker: Connection, name: str, version: int = 12) -> None:
        self.broker, self.version, self.id, self.epoch = broker, version, 0, 0
        self.topic = {"Topic": name, "TopicId": broker.topic_ids.get(name)}

    def fetch(self, offsets: dict[int, int], forget: tuple[int, ...] = (), version: int = 0, **fields: Any) -> Message:
        """Names the partitions in `offsets`. The answer only says whether there is a session, because brokers choose the ids."""
        wanted = [{"Partition": index, "FetchOffset": at, "PartitionMaxBytes": 1 << 20} for index, at in offsets.items()]
        request: Message = {
            "SessionId": self.id,
            "SessionEpoch": self.epoch,
            "Topics": [{**self.topic, "Partitions": wanted}] if wanted else [],
            "ForgottenTopicsData": [{**self.topic, "Partitions": forget}] if forget else [],
            **fields,
        }
        answer = self.broker.ask("Fetch", version or self.version, **request)
        if answer["SessionId"]:
            self.id, self.epoch = answer["SessionId"], request["SessionEpoch"] + 1
        # No list and an empty list both mean that no transaction was aborted.
        for partition in partitions_in(answer):
            partition["AbortedTransactions"] = partition["AbortedTransactions"] or []
        return answer | {"SessionId": bool(answer["SessionId"])}


def partitions_in(answer: Message) -> list[Message]:
    return [partition for topic in answer["Responses"] for partition in topic["Partitions"]]


@case("Fetch")
def fetch_session(broker: Connection, version: int, name: str) -> Replies:
    if version < SESSIONS_VERSION:
        return
    fill(broker, name)
    session = FetchSession(broker, name, version)
    yield "opened", session.fetch({0: 5})
    yield "not advanced", session.fetch({})
    yield "no news", session.fetch({0: 6})
    yield "added", session.fetch({1: 0})
    broker.produce(name, batch(b"new"), partition=1)
    yield "news", session.fetch({})
    yield "forgotten", session.fetch({}, forget=(1,))
    yield "out of range", session.fetch({0: 9})
    yield "still out of range", session.fetch({})
    yield "back in range", session.fetch({0: 6})
    for label, epoch in ("repeated", session.epoch - 1), ("skipped", session.epoch + 1), ("negative", -2):
        yield f"{label} epoch", session.fetch({}, SessionEpoch=epoch)
    yield "other kind of names", session.fetch({}, version=TOPIC_IDS_VERSION - (version >= TOPIC_IDS_VERSION))
    yield "after the errors", session.fetch({})
    yield "closed", session.fetch({0: 6}, SessionEpoch=-1)
    yield "after the close", session.fetch({})
    yield "opened again", session.fetch({0: 6}, SessionEpoch=0)
    yield "emptied", session.fetch({}, forget=(0,))
    yield "after it was emptied", session.fetch({})
    yield "opened empty", session.fetch({}, SessionEpoch=0)
    yield "a rack without brokers", session.fetch({0: 5}, SessionEpoch=-1, RackId="elsewhere")
