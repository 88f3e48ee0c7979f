"""DUMP and RESTORE. Payloads differ between servers, so these are made here; migration.py exchanges real ones."""

from __future__ import annotations

from functools import cache
from random import Random

from grammar import SHARED
from wire import Reply

CASES = """
DUMP missing
RESTORE key 0 nonsense
RESTORE key -1 nonsense
RESTORE key soon nonsense
RESTORE key 0 nonsense IDLETIME -1
RESTORE key 0 nonsense IDLETIME
RESTORE key 0 nonsense FREQ 256
RESTORE key 0 nonsense FREQ 1 IDLETIME 1
RESTORE key soon nonsense NONSENSE
SET key value
RESTORE key 0 nonsense
RESTORE key 0 nonsense REPLACE
GET key
REPLCONF
REPLCONF capa
REPLCONF nonsense 1
"""

# Each is a type and a value. The last ones are wrong: empty, cut short, of no known type, and with a member twice.
VALUES = ["\0\3###", "\1\2\1a\3###", "\2\2\1a\3###", "\3\1\3###\0011", "\4\1\1f\3###", "\2\0###", "\1\5\3###", "\x70\3###"]
VALUES += ["\2\3\1a\1a\3###"]
OPTIONS = [[], ["REPLACE"], ["replace", "ABSTTL"], ["REPLACE", "IDLETIME", "5"], ["FREQ", "5"]]


def draw(random: Random) -> list[str]:
    key = random.choice(SHARED)
    if random.random() < 0.2:
        return [random.choice(["DUMP", "TYPE", "DEL"]), key]
    options = random.choice(OPTIONS)
    time = random.choice(["0", "1", "4000000000000"] if "ABSTTL" in options else ["0", "100000000"])
    return ["RESTORE", key, time, payload(random.choice(VALUES)), *options]


def normal(words: list[str], reply: Reply) -> Reply:
    return b"a payload" if words[0].upper() == "DUMP" and isinstance(reply, bytes) else reply


@cache
def payload(value: str) -> str:
    """A value with a version and a checksum. Commands are texts, so ### becomes a name with which the checksum is ASCII."""
    for number in range(16**3):
        body = (value.replace("###", f"{number:03x}") + "\x0a\0").encode()
        checksum = crc64(body).to_bytes(8, "little")
        if checksum.isascii():
            return (body + checksum).decode()
    raise ValueError(value)


def crc64(data: bytes) -> int:
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return crc
