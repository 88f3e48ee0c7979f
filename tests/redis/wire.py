"""A bare connection to a server that speaks RESP. It returns replies as they are, errors included."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass

WITHIN_S = 30


@dataclass(frozen=True)
class Error:
    """An error that the server has replied."""

    text: str


@dataclass(frozen=True)
class Status:
    """A short text, such as OK."""

    text: str


@dataclass(frozen=True)
class Unordered:
    """A set, as RESP3 has it."""

    members: tuple[str, ...]


@dataclass(frozen=True)
class Push:
    """What a server sends in RESP3 without a request."""

    words: list[Reply]


Reply = Error | Status | Unordered | Push | int | float | bytes | None | list["Reply"] | dict[str, "Reply"]


class Connection:
    """A connection, in RESP2 until it says HELLO 3. A text in place of the port is the path of a Unix socket."""

    def __init__(self, port: int | str, within_s: float = WITHIN_S, tls: ssl.SSLContext | None = None) -> None:
        if isinstance(port, str):
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(within_s)
            self.socket.connect(port)
        else:
            self.socket = socket.create_connection(("127.0.0.1", port), timeout=within_s)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.file = self.socket.makefile("rb")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def send(self, *words: str | bytes | int) -> None:
        self.socket.sendall(encode(*words))

    def ask(self, *words: str | bytes | int) -> Reply:
        self.send(*words)
        return self.read()

    def pipeline(self, commands: Sequence[Sequence[str | bytes | int]]) -> list[Reply]:
        self.socket.sendall(b"".join(encode(*words) for words in commands))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError(f"the connection ended with {line!r}")
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return Status(rest.decode())
        if kind == b"-":
            return Error(rest.decode(errors="replace"))
        if kind == b":":
            return int(rest)
        if kind == b",":
            return float(rest)
        if kind == b"_" or rest == b"-1":
            return None
        if kind in b"$=":
            return self.file.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        if kind == b">":
            return Push([self.read() for _ in range(int(rest))])
        if kind == b"~":
            return Unordered(tuple(sorted(repr(self.read()) for _ in range(int(rest)))))
        if kind == b"%":
            return {str(self.read()): self.read() for _ in range(int(rest))}
        raise ConnectionError(f"no reply begins like {line!r}")


def encode(*words: str | bytes | int) -> bytes:
    """A request as bytes."""
    texts = (word if isinstance(word, bytes) else str(word).encode() for word in words)
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(text), text) for text in texts)
