"""The terms of the access matrix: its callers, the classes of answers, and the rules that a row can state."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from enum import Enum
from typing import NamedTuple

from local_cluster import ROOT

# The limited user has grants on the name "own" in each API. The deleted user had all rights, and keeps its token.
CALLERS = NOBODY, LIMITED, DELETED = "nobody", "limited", "deleted"
# A request is served if it passes the access checks, even if its arguments are then found wrong.
SERVED, REFUSED, ABSENT, FAILED = "served", "refused", "absent", "failed"


class Rule(Enum):
    """The callers that are served with only a Redis password, and those that are served after `auth enable`."""

    ANYONE = CALLERS, CALLERS
    USERS = CALLERS, (LIMITED,)
    OWNER = CALLERS, ()
    REDIS_USERS = (LIMITED,), (LIMITED,)
    REDIS_OWNER = (), ()
    NOT_HERE = None

    def expects(self, caller: str, has_users: bool) -> str:
        if self.value is None:
            return ABSENT
        return SERVED if caller in self.value[has_users] else REFUSED


ANYONE, USERS, OWNER, REDIS_USERS, REDIS_OWNER, NOT_HERE = Rule


class Answer(NamedTuple):
    kind: str
    data: bytes


class Row(NamedTuple):
    name: str
    rule: Rule
    # Sends the request as a caller.
    send: Callable[[str], Answer]


def found(files: str, pattern: str) -> list:
    """The matches of a pattern in the product's files."""
    matches = [it for path in sorted(ROOT.glob(files)) for it in re.findall(pattern, path.read_text())]
    assert matches, f"{files} no longer has {pattern}"
    return matches


def differences(what: str, in_product: Iterable[object], in_table: Iterable[object]) -> list[str]:
    product, table = set(in_product), set(in_table)
    return [f"{what} {it} has no row" for it in product - table] + [f"{what} {it} has only a row" for it in table - product]
