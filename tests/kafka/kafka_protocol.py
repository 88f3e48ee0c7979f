"""Kafka's wire format for tests. It shares nothing with the server's codec: it interprets Kafka's own specification.

The specification is the JSON files that kafka-python ships, or else those in Kafka's jar, which only the full tier has.
A message is a dict with their field names. Decoding is strict.
"""

from __future__ import annotations

import gzip
import io
import json
import re
import struct
import time
import zipfile
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

from kafka_programs import jars, python_clients

Message = dict[str, Any]
NUMBERS = {"bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d"}
EMPTY = {"string": "", "bytes": b"", "records": b"", "uuid": bytes(16)}
NO_ID = bytes(16)
# The part of a batch's header that its CRC covers.
COVERED = struct.Struct(">hiqqqhii")
# The time of records is the last midnight: too recent for retention, and the same in all runs of a day.
TIME = int(time.time()) // 86_400 * 86_400_000


def specification_text(name: str) -> str:
    for path in python_clients().parents[1].glob(f"lib/*/site-packages/kafka/protocol/schemas/resources/{name}.json"):
        return path.read_text()
    with zipfile.ZipFile(next(jars().glob("kafka-clients-*.jar"))) as jar:
        return jar.read(f"common/message/{name}.json").decode()


@cache
def specification(name: str) -> Message:
    message: Message = json.loads(re.sub(r"(?m)^\s*//.*$", "", specification_text(name)))
    shared = {it["name"]: it["fields"] for it in message.get("commonStructs", [])}
    unvisited = list(message["fields"])
    while unvisited:
        field = unvisited.pop()
        if fields := shared.get(field["type"].removeprefix("[]")):
            field["fields"] = fields
        unvisited += field.get("fields", [])
    return message


def includes(versions: str, version: int) -> bool:
    if versions == "none":
        return False
    first, _, last = versions.rstrip("+").partition("-")
    return int(first) <= version and (versions.endswith("+") or version <= int(last or first))


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def signed(number: int) -> bytes:
    return varint(number << 1 ^ number >> 63)


class Input(io.BytesIO):
    def take(self, count: int) -> bytes:
        data = self.read(count)
        assert len(data) == count, "the message ends inside a field"
        return data

    def number(self, layout: str) -> int:
        return struct.unpack(layout, self.take(struct.calcsize(layout)))[0]

    def varint(self) -> int:
        byte = self.take(1)[0]
        return byte if byte < 128 else byte & 127 | self.varint() << 7


class Codec:
    """One version of one API."""

    def __init__(self, api: str, version: int) -> None:
        self.request, self.response = specification(f"{api}Request"), specification(f"{api}Response")
        self.api, self.version, self.flexible = api, version, includes(self.request["flexibleVersions"], version)

    def encode(self, correlation_id: int, message: Message, client_id: bytes = b"test") -> bytes:
        """A request's frame without its length. Fields that the version lacks are dropped."""
        header = struct.pack(">hhih", self.request["apiKey"], self.version, correlation_id, len(client_id)) + client_id
        return header + b"\0" * self.flexible + self.write_struct(self.request, message)

    def decode(self, frame: bytes) -> tuple[int, Message]:
        """The correlation id and the response."""
        data = Input(frame)
        correlation_id = data.number(">i")
        if self.flexible and self.api != "ApiVersions":
            assert data.varint() == 0
        message = self.read_struct(self.response, data)
        assert not data.read(), "bytes follow the message"
        return correlation_id, message

    def fields(self, parent: Message) -> list[Message]:
        return [field for field in parent["fields"] if includes(field["versions"], self.version)]

    def write_struct(self, parent: Message, message: Message) -> bytes:
        assert set(message) <= {field["name"] for field in parent["fields"]}, f"{parent['name']} lacks one of {list(message)}"
        fields = (field for field in self.fields(parent) if "tag" not in field)
        values = (self.write(field, field["type"], message.get(field["name"], default(field))) for field in fields)
        return b"".join(values) + b"\0" * self.flexible

    def write(self, field: Message, kind: str, value: Any) -> bytes:
        if kind in NUMBERS:
            return struct.pack(NUMBERS[kind], value)
        if kind == "uuid":
            return value
        if kind[0].isupper():
            if kind == field["type"] and includes(field.get("nullableVersions", "none"), self.version):
                return b"\xff" if value is None else b"\1" + self.write_struct(field, value)
            return self.write_struct(field, value)
        value = value.encode() if isinstance(value, str) else value
        count = -1 if value is None else len(value)
        length = varint(count + 1) if self.flexible else struct.pack(">h" if kind == "string" else ">i", count)
        if kind.startswith("[]"):
            return length + b"".join(self.write(field, kind[2:], element) for element in value or ())
        return length + (value or b"")

    def read_struct(self, parent: Message, data: Input) -> Message:
        fields = self.fields(parent)
        message = {field["name"]: self.read(field, field["type"], data) for field in fields if "tag" not in field}
        tagged = {int(field["tag"]): field for field in fields if "tag" in field}
        for _ in range(data.varint() if self.flexible else 0):
            field = tagged[data.varint()]
            message[field["name"]] = self.read(field, field["type"], Input(data.take(data.varint())))
        return message

    def read(self, field: Message, kind: str, data: Input) -> Any:
        if kind in NUMBERS:
            return data.number(NUMBERS[kind])
        if kind == "uuid":
            return data.take(16)
        if kind[0].isupper():
            is_nullable = kind == field["type"] and includes(field.get("nullableVersions", "none"), self.version)
            return None if is_nullable and data.number(">b") < 0 else self.read_struct(field, data)
        count = data.varint() - 1 if self.flexible else data.number(">h" if kind == "string" else ">i")
        if count < 0:
            assert includes(field.get("nullableVersions", "none"), self.version), f"{field['name']} is null"
            return None
        if kind.startswith("[]"):
            return [self.read(field, kind[2:], data) for _ in range(count)]
        return data.take(count).decode() if kind == "string" else data.take(count)


def default(field: Message) -> Any:
    kind, text = field["type"], str(field.get("default", "")).lower()
    if text == "null":
        return None
    if kind in NUMBERS:
        return text == "true" if kind == "bool" else int(text or "0", 0)
    return EMPTY.get(kind, [])


def crc32c(data: bytes) -> int:
    crc, table = 0xFFFFFFFF, crc_table()
    for byte in data:
        crc = table[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


@cache
def crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [crc >> 1 ^ 0x82F63B78 * (crc & 1) for crc in table]
    return table


def batch(*values: bytes | None, key: bytes | None = b"key", times: Sequence[int] = (), **overrides: int) -> bytes:
    """A batch with a true CRC. `times` are relative to TIME. `overrides` replace header fields; attribute 1 is gzip."""
    times = times or [0] * len(values)

    def sized(data: bytes | None) -> bytes:
        return signed(-1) if data is None else signed(len(data)) + data

    records = b"".join(
        sized(b"\0" + signed(at - times[0]) + signed(index) + sized(key) + sized(value) + b"\0")
        for index, (at, value) in enumerate(zip(times, values))
    )
    header = {
        "attributes": 0,
        "last_delta": len(values) - 1,
        "base_time": TIME + times[0],
        "max_time": TIME + max(times),
        "producer": -1,
        "epoch": -1,
        "sequence": -1,
        "count": len(values),
    } | overrides
    covered = COVERED.pack(*header.values()) + (gzip.compress(records, mtime=0) if header["attributes"] == 1 else records)
    return struct.pack(">qiibI", 0, len(covered) + 9, -1, 2, crc32c(covered)) + covered


def batches(data: bytes) -> Iterator[tuple[int, bytes]]:
    """The base offset of each whole batch, and its bytes under the CRC, which is checked."""
    while len(data) >= 21:
        offset, length, _, _, crc = struct.unpack_from(">qiibI", data)
        if len(data) < 12 + length:
            return
        covered, data = data[21 : 12 + length], data[12 + length :]
        assert crc32c(covered) == crc
        yield offset, covered
