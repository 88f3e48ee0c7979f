"""The rows of DNS and of the peer port. Neither has logins, so all callers send the same request.

Only certificates close the peer port, which `test_secure_cluster.py` tests.
"""

from __future__ import annotations

import json
import socket
import struct
from collections.abc import Iterator
from functools import partial
from itertools import product

from clusters import http
from kafka_protocol import crc32c, varint
from matrix_node import MARKER, GuardedNode
from matrix_rules import ABSENT, ANYONE, FAILED, NOT_HERE, REDIS_OWNER, REFUSED, SERVED, Answer, Row, differences, found
from matrix_transports import field
from nodes import WITHIN_S

LOOKUPS = {
    "Apex": (ANYONE, "consul"),
    "Interior": (ANYONE, "service.consul"),
    "Service": (ANYONE, "canary.service.consul"),
    "Address": (ANYONE, "7f000001.addr.consul"),
    "Node": (ANYONE, "quorate.node.consul"),
    "Reverse": (ANYONE, "1.0.0.127.in-addr.arpa"),
    "Prepared": (NOT_HERE, "none.query.consul"),
    "Unsupported": (NOT_HERE, "canary.connect.consul"),
    "Missing": (NOT_HERE, "canary.consul"),
    "Foreign": (NOT_HERE, "canary.invalid"),
}
RECORD_TYPES = {"A": 1, "TXT": 16, "SRV": 33, "AXFR": 252, "ANY": 255}
ENQUIRY = 4
DENIED, NO_SUCH_MEMBER = field(2, 16), field(2, 4)
PEER_CALL_DECLARATION = r"\n    (?:pub\S* )?(\w+) = \d+ \{"
PEER_CALLS = {
    "ListMembers": (ANYONE, b""),
    "DigestRoot": (ANYONE, field(3, 0)),
    "ConfirmTicket": (ANYONE, struct.pack("<BQ", 6 << 3 | 1, 1)),
    "ReadClock": (ANYONE, field(7, 1)),
    "RefreshUsers": (ANYONE, field(8, 1)),
    "ReportReplicas": (ANYONE, field(9, 1)),
    "FetchSurvey": (ANYONE, field(10, 1)),
    "DigestShard": (ANYONE, field(20, 2)),
    "ReadProgress": (ANYONE, field(80, 1)),
    "GetHeartbeats": (ANYONE, field(83, 1)),
    "Datacenter": (ANYONE, field(200, "dc1")),
    "GetLevels": (ANYONE, field(230, 1)),
    "ReadBehaviours": (ANYONE, field(240, 1)),
    "CountChanges": (ANYONE, field(255, 1)),
    "CompareDisks": (ANYONE, field(260, b"")),
    "AskProgress": (ANYONE, field(265, b"")),
    "CheckCertificates": (ANYONE, field(325, 1)),
    # The node reads its scripts again from their replicated registry.
    "ClearCache": (ANYONE, field(214, 1)),
    # This poll names no member as its sender. It has the field of a relayed call, which must not mark another call.
    "ArchiveCall": (REDIS_OWNER, varint(181 << 3 | 1) + bytes(8) + field(183, 1) + field(185, b"")),
    # Only a member that has Kafka's list of controllers admits a node that adds itself.
    "Enrol": (REDIS_OWNER, field(340, "http://127.0.0.1:1")),
    # These need the ticket of a member.
    "ForwardChange": (REDIS_OWNER, field(2, field(1, 2) + field(2, 1))),
    "ViewCall": (REDIS_OWNER, field(16, b"")),
    "EvidenceCall": (REDIS_OWNER, varint(210 << 3 | 1) + bytes(8) + field(212, 2) + field(213, 1)),
}


def dns_rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def send(transport: socket.SocketKind, name: str, record_type: int, _caller: str) -> Answer:
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        query = struct.pack(">3H6x", 1, 0, 1) + labels + struct.pack(">x2H", record_type, 1)
        with socket.socket(type=transport) as connection, connection.makefile("rb") as stream:
            connection.settimeout(WITHIN_S)
            connection.connect(("127.0.0.1", node.ports["dns"]))
            is_tcp = transport == socket.SOCK_STREAM
            connection.sendall(len(query).to_bytes(2) + query if is_tcp else query)
            response = stream.read(int.from_bytes(stream.read(2))) if is_tcp else connection.recv(4096)
        return Answer(ABSENT if response[3] & 15 else SERVED, response)

    faults += differences("the DNS lookup", found("crates/services/dns/src/name.rs", r"Lookup::([A-Z]\w+)"), LOOKUPS)
    for (rule, name), kind, transport in product(LOOKUPS.values(), RECORD_TYPES, (socket.SOCK_DGRAM, socket.SOCK_STREAM)):
        sender = partial(send, transport, name, RECORD_TYPES[kind])
        yield Row(f"DNS {kind} {name} by {transport.name}", NOT_HERE if kind == "AXFR" else rule, sender)


def peer_rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def send(question: bytes, _caller: str) -> Answer:
        with socket.create_connection(("127.0.0.1", node.ports["peer"]), WITHIN_S) as connection, connection.makefile("rb") as stream:
            connection.sendall(struct.pack("<IBB2xI", len(question), ENQUIRY, 1, crc32c(question)) + question)
            answer = stream.read()
        # The health of the shards names their topics, as docs/operate/security.md says.
        if question == field(1, cluster_id) + PEER_CALLS["FetchSurvey"][1]:
            answer = answer.replace(f"topic/{MARKER}".encode(), b"")
        refusal = NO_SUCH_MEMBER if question.endswith(PEER_CALLS["ArchiveCall"][1]) else DENIED
        # The frame's header and the cluster's id come before the error.
        is_denied = answer[12:].startswith(field(1, cluster_id) + refusal)
        return Answer(REFUSED if is_denied else SERVED if answer else FAILED, answer)

    def get_members(_caller: str) -> Answer:
        with socket.create_connection(("127.0.0.1", node.ports["peer"]), WITHIN_S) as connection, connection.makefile("rb") as stream:
            connection.sendall(b"GET /members HTTP/1.0\r\n\r\n")
            answer = stream.read()
        return Answer(SERVED if answer.startswith(b"HTTP/1.1 200") else FAILED, answer)

    yield Row("peer GET /members", ANYONE, get_members)
    declared = found("crates/*/*/src/**/*.rs", PEER_CALL_DECLARATION)
    faults += differences("the peer call", declared, PEER_CALLS)
    cluster_id = int(json.loads(http(node.node, "/v3/maintenance/status", b"{}", node.headers("root"))[1])["header"]["cluster_id"])
    for name, (rule, question) in PEER_CALLS.items():
        yield Row(f"peer {name}", rule, partial(send, field(1, cluster_id) + question))
