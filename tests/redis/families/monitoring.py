"""Commands without a key: those of monitoring tools, and those that may be in a transaction."""

from __future__ import annotations

from random import Random

from wire import Reply

CASES = """
ROLE
ACL WHOAMI
SLOWLOG RESET
SLOWLOG GET 0
SLOWLOG GET -2
LATENCY LATEST
LATENCY HISTORY command
LATENCY RESET
CLIENT SETINFO lib-name redis-py
CLIENT SETINFO lib-ver "5 1"
CLIENT SETINFO colour red
CLIENT NO-TOUCH on
CLIENT NO-TOUCH maybe
CLIENT NO-EVICT

MULTI
PING
INCR a
ECHO between
INCRBY a x
PING too many
INCR a
PING last
EXEC
MULTI
PING
EXEC
WATCH a
INCR a
MULTI
PING
EXEC
"""


def draw(random: Random) -> list[str]:
    return random.choice([["ROLE"], ["ACL", "WHOAMI"], ["LATENCY", "LATEST"], ["SLOWLOG", "GET", "0"]])


def normal(words: list[str], reply: Reply) -> Reply:
    """Without the offset of the replication, which Valkey also advances for its own file."""
    return reply[::2] if words[0] == "ROLE" and isinstance(reply, list) else reply
