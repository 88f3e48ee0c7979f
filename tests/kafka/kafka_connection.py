"""A connection that sends single requests of any version to one broker, and the requests that many tests need."""

from __future__ import annotations

import socket
import ssl
import struct
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from kafka_protocol import NO_ID, Codec, Message

# Long enough for a machine that is busy with other work.
WITHIN_S = 180
EARLIEST, LATEST, MAX_TIMESTAMP = -2, -1, -3
# The password of all users.
SECRET = "s3cr3t"


class Connection:
    def __init__(self, port: int, user: str | None = None, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.user = port, user
        self.socket = socket.create_connection(("127.0.0.1", port), WITHIN_S)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.input = self.socket.makefile("rb")
        self.sent = 0
        self.client_id = b"test"
        self.pending: deque[tuple[int, Codec]] = deque()
        self.topic_ids: dict[str, bytes] = {}
        assert user is None or self.log_in(user) == 0

    def log_in(self, user: str, password: str = SECRET) -> int:
        """The error code of a login with PLAIN."""
        assert self.ask("SaslHandshake", 1, Mechanism="PLAIN")["ErrorCode"] == 0
        return self.ask("SaslAuthenticate", 2, AuthBytes=f"\0{user}\0{password}".encode())["ErrorCode"]

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def send_frame(self, frame: bytes) -> None:
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def receive_frame(self) -> bytes:
        """Raises a ConnectionError if the broker has closed the connection."""
        length = self.input.read(4)
        if len(length) < 4:
            raise ConnectionError("the broker closed the connection")
        return self.input.read(int.from_bytes(length))

    def send(self, api: str, version: int, **fields: Any) -> None:
        self.sent += 1
        codec = Codec(api, version)
        self.send_frame(codec.encode(self.sent, fields, self.client_id))
        if fields.get("Acks") != 0:
            self.pending.append((self.sent, codec))

    def receive(self) -> Message:
        expected_id, codec = self.pending.popleft()
        correlation_id, message = codec.decode(self.receive_frame())
        assert correlation_id == expected_id, "the responses are out of order"
        return message

    def ask(self, api: str, version: int, **fields: Any) -> Message:
        self.send(api, version, **fields)
        return self.receive()

    def create_topic(self, name: str, partitions: int = 1, configs: dict[str, str] | None = None) -> None:
        """Creates a topic in a cluster of one broker, and waits until its partitions answer."""
        created = self.ask("CreateTopics", 7, Topics=[new_topic(name, partitions, configs)])["Topics"][0]
        assert created["ErrorCode"] == 0, created
        self.topic_ids[name] = created["TopicId"]
        self.await_partitions(name, partitions)

    def await_partitions(self, topic: str, count: int) -> None:
        def is_ready() -> bool:
            known = self.ask("Metadata", 4, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)["Topics"][0]["Partitions"]
            answers = (self.offset(topic, LATEST, partition=index) for index in range(count))
            return sum(each["LeaderId"] >= 0 for each in known) == count and not any(each["ErrorCode"] for each in answers)

        until(f"{topic} has leaders", is_ready)

    def produce(self, topic: str, records: bytes | None, version: int = 12, partition: int = 0, acks: int = -1) -> Message:
        """The answer for the partition."""
        answer = self.ask("Produce", version, **produce_request(topic, records, partition, acks))
        return answer["Responses"][0]["PartitionResponses"][0]

    def fetch_request(self, topic: str, offset: int, **fields: int) -> Message:
        """`fields` are those of the partition."""
        wanted = {"FetchOffset": offset, "PartitionMaxBytes": 1 << 20, **fields}
        return {"Topics": [{"Topic": topic, "TopicId": self.topic_ids.get(topic, b"?" + NO_ID[1:]), "Partitions": [wanted]}]}

    def fetch(self, topic: str, offset: int, version: int = 12, **fields: int) -> Message:
        """The answer for the partition, without a wait."""
        return self.ask("Fetch", version, **self.fetch_request(topic, offset, **fields))["Responses"][0]["Partitions"][0]

    def offset(self, topic: str, timestamp: int, version: int = 7, partition: int = 0) -> Message:
        """The answer of ListOffsets for the partition."""
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]
        answer = self.ask("ListOffsets", version, ReplicaId=-1, Topics=topics, TimeoutMs=WITHIN_S * 1000)
        return answer["Topics"][0]["Partitions"][0]


def new_topic(name: str, partitions: int = 1, configs: dict[str, str] | None = None) -> Message:
    pairs = [{"Name": key, "Value": value} for key, value in (configs or {}).items()]
    return {"Name": name, "NumPartitions": partitions, "ReplicationFactor": -1, "Configs": pairs}


def produce_request(topic: str, records: bytes | None, partition: int = 0, acks: int = -1) -> Message:
    data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": records}]}]
    return {"Acks": acks, "TimeoutMs": WITHIN_S * 1000, "TopicData": data}


def error_codes(reply: object) -> set[int]:
    """The error codes in all parts of an answer."""
    parts = reply.values() if isinstance(reply, dict) else reply if isinstance(reply, list) else []
    codes = {reply.get("ErrorCode", 0), reply.get("PartitionErrorCode", 0)} if isinstance(reply, dict) else set()
    return codes.union(*map(error_codes, parts)) - {0}


def until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while not is_so():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WITHIN_S} s in vain until {what}")
        time.sleep(0.02)
