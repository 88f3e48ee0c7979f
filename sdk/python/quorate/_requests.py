"""Commands, their errors, and when they are repeated.

An operation is a *plan*: a generator that yields a command to send, or the seconds to sleep. So threads and asyncio share it.
"""

import random
from collections.abc import Generator, Sequence
from time import monotonic
from typing import Any, Generic, TypeVar

from redis import exceptions

T = TypeVar("T")
Command = tuple[str | int, ...]
Plan = Generator[Command | float, Any, T]

# For how many seconds a command is repeated while no node executes it.
PATIENCE = 30.0
# A node may wait five seconds for a leader before it answers. With a limit on connections, claims would starve renewals.
CONNECTION_OPTIONS: dict[str, Any] = {"socket_timeout": 8, "socket_connect_timeout": 3, "max_connections": 2**31}
NOT_EXECUTED = {"CLUSTERDOWN", "TRYAGAIN", "BUSY", "LOADING", "READONLY"}


class QuorateError(Exception):
    """A command has failed."""


class Refused(QuorateError):
    """The cluster has refused a command. `code` is the first word of its error, such as `NOPERM`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class Unavailable(QuorateError):
    """No node has answered a command in time."""

    def __init__(self, message: str, may_have_happened: bool) -> None:
        super().__init__(message)
        self.may_have_happened = may_have_happened


class Nodes(Generic[T]):
    """The clients of some nodes. One is in use until it fails."""

    def __init__(self, clients: Sequence[T]) -> None:
        self.all, self.in_use = clients, random.choice(clients)

    def blame(self, client: T, error: exceptions.RedisError) -> QuorateError:
        """Translates a client's error, and goes on to the next node if that may help."""
        ours = translated(error)
        if isinstance(ours, Unavailable) and client is self.in_use:
            self.in_use = self.all[(self.all.index(client) + 1) % len(self.all)]
        return ours


def translated(error: exceptions.RedisError) -> QuorateError:
    message = str(error)
    code = getattr(error, "status_code", None) or message.partition(" ")[0]
    if isinstance(error, exceptions.AuthenticationError):
        return Refused(code, message)
    if code in NOT_EXECUTED or isinstance(error, exceptions.ClusterDownError | exceptions.TryAgainError):
        return Unavailable(message, False)
    if isinstance(error, exceptions.ConnectionError | exceptions.TimeoutError) or "may have happened" in message:
        return Unavailable(message, True)
    return Refused(code, message)


def ask(*command: str | int, until: float | None = None, is_repeatable: bool = True) -> Plan[Any]:
    """Sends a command until a node executes it. One that may have happened is sent again only if it is repeatable."""
    until, may_have_happened = until or monotonic() + PATIENCE, False
    while True:
        if not is_repeatable:
            # redis-py does not tell whether it has sent a command, so a dead node must be found by another one.
            yield from ask("PING", until=until)
        try:
            return (yield command)
        except Unavailable as error:
            error.may_have_happened = may_have_happened = may_have_happened or error.may_have_happened
            if monotonic() >= until or (may_have_happened and not is_repeatable):
                raise
        yield pause()


def within_patience(until: float) -> float:
    return min(until, monotonic() + PATIENCE)


def pause() -> float:
    """The seconds before another attempt. They are random, so that clients which have failed together spread out."""
    return random.uniform(0.02, 0.2)


def decoded(reply: Any) -> Any:
    """A reply with text for all strings, and with each map as a list of names and values, as in RESP2."""
    if isinstance(reply, dict):
        reply = [part for pair in reply.items() for part in pair]
    if isinstance(reply, list):
        return [decoded(part) for part in reply]
    return reply.decode(errors="surrogateescape") if isinstance(reply, bytes) else reply


def encoded(command: Command) -> list[bytes]:
    """Bytes that are not UTF-8 survive `decoded` and this."""
    return [str(word).encode(errors="surrogateescape") for word in command]


def fields(reply: list[Any]) -> dict[str, Any]:
    return dict(zip(reply[::2], reply[1::2]))


def ms(seconds: float) -> int:
    return round(1000 * seconds)
