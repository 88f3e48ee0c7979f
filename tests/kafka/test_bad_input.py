"""Malformed requests get Kafka's error or lose their connection. They store nothing, and other connections notice nothing."""

import struct
from contextlib import closing

import pytest
from clusters import Cluster
from kafka_connection import LATEST, Connection, produce_request
from kafka_protocol import Codec, batch, batches

CORRUPT_MESSAGE, MESSAGE_TOO_LARGE, UNSUPPORTED_VERSION, INVALID_RECORD = 2, 10, 35, 87
GOOD = batch(b"a", b"b")


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("node"))) as cluster:
        yield cluster.start_kafka()[0]


@pytest.fixture
def broker(node):
    with closing(Connection(node.kafka_port)) as connection:
        yield connection


def header(key, version):
    return struct.pack(">hhih", key, version, 1, -1)


def framed(frame):
    return struct.pack(">i", len(frame)) + frame


def test_a_bad_batch_is_refused_and_takes_no_offset(broker):
    broker.create_topic("bad")
    for what, records, error in (
        ("a wrong CRC", GOOD[:-2] + b"x\0", CORRUPT_MESSAGE),
        ("a false length", GOOD[:8] + b"\x7f\xff\xff\xff" + GOOD[12:], INVALID_RECORD),
        ("a false count", batch(b"a", count=2**31 - 1, last_delta=2**31 - 2), INVALID_RECORD),
        ("an old format", GOOD[:16] + b"\1" + GOOD[17:], INVALID_RECORD),
        ("no batch at all", None, INVALID_RECORD),
        ("no zstd inside", batch(b"a", attributes=4), INVALID_RECORD),
        ("a marker", batch(b"a", attributes=32), INVALID_RECORD),
        ("too much inside", batch(bytes(33 << 20), attributes=1), MESSAGE_TOO_LARGE),
    ):
        answer = broker.produce("bad", records)
        assert (answer["ErrorCode"], answer["BaseOffset"]) == (error, -1), what
    assert broker.produce("bad", batch(b"a", attributes=16, producer=1, epoch=0, sequence=0))["ErrorCode"], "a transaction"
    assert broker.produce("bad", GOOD)["BaseOffset"] == 0


@pytest.mark.parametrize(
    "sent",
    [
        pytest.param(b"\x7f\xff\xff\xff", id="a frame of 2 GiB"),
        pytest.param(b"\xff\xff\xff\xff", id="a negative length"),
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", id="HTTP"),
        pytest.param(framed(b"\0\3"), id="half a header"),
        pytest.param(framed(header(999, 0)), id="an unknown API"),
        pytest.param(framed(header(3, 99)), id="an unknown version"),
        pytest.param(framed(header(3, 1) + b"\x7f\xff\xff\xff"), id="two billion topics"),
        pytest.param(framed(header(3, 1) + struct.pack(">i", 500_000) + bytes(1_000_000)), id="many empty names"),
    ],
)
def test_a_bad_frame_closes_only_its_connection(node, broker, sent):
    with closing(Connection(node.kafka_port)) as bad, pytest.raises(ConnectionError):
        bad.socket.sendall(sent)
        bad.receive_frame()
    assert broker.ask("ApiVersions", 3, ClientSoftwareName="test", ClientSoftwareVersion="1")["ErrorCode"] == 0


def test_a_too_new_api_versions_is_answered_in_version_0(broker):
    broker.send_frame(header(18, 99) + b"anything")
    _, answer = Codec("ApiVersions", 0).decode(broker.receive_frame())
    assert answer["ErrorCode"] == UNSUPPORTED_VERSION
    assert {"ApiKey": 18, "MinVersion": 0, "MaxVersion": 4} in answer["ApiKeys"]
    assert broker.ask("ApiVersions", 0)["ErrorCode"] == 0


def test_pipelined_batches_keep_their_order_around_bad_ones(broker):
    broker.create_topic("pipeline")
    # Compressed batches take longer to validate than the plain ones behind them.
    sent = [batch(b"%d" % number * 999, attributes=number % 2) for number in range(40)]
    for records in sent:
        broker.send("Produce", 9, **produce_request("pipeline", records))
        broker.send("Produce", 9, **produce_request("pipeline", records[:-1]))
    offsets = [broker.receive()["Responses"][0]["PartitionResponses"][0]["BaseOffset"] for _ in range(80)]
    assert offsets == [offset for number in range(40) for offset in (number, -1)]
    assert broker.offset("pipeline", LATEST)["Offset"] == 40
    assert list(batches(broker.fetch("pipeline", 0)["Records"])) == [(index, each[21:]) for index, each in enumerate(sent)]
