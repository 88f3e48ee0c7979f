"""Each declared peer call has a handler."""

import json
import socket
import struct

from clusters import http
from kafka_protocol import crc32c
from matrix_open_ports import ENQUIRY, PEER_CALL_DECLARATION, PEER_CALLS
from matrix_rules import found
from matrix_transports import field
from nodes import WITHIN_S


def enquire(node, question):
    with socket.create_connection(("127.0.0.1", node.port + 1), WITHIN_S) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack("<IBB2xI", len(question), ENQUIRY, 1, crc32c(question)) + question)
        return stream.read()


def test_every_declared_peer_call_has_a_handler(cluster):
    [node] = cluster.start_kafka(1, ("--redis", "--consul"))
    head = field(1, int(json.loads(http(node, "/v3/maintenance/status", b"{}")[1])["header"]["cluster_id"]))

    def lists_members(question):
        answer = enquire(node, head + question)
        assert answer
        return node.flags["--initial-advertise-peer-urls"].encode() in answer

    # `ListMembers` takes each question whose mark has no handler.
    assert lists_members(field(9999, 1))
    declared = found("crates/*/*/src/**/*.rs", PEER_CALL_DECLARATION)
    assert [name for name in declared if lists_members(PEER_CALLS[name][1])] == ["ListMembers"]
