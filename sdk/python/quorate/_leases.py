"""Leases on tasks and locks."""

import math
import uuid
from time import monotonic

from ._requests import Command, Plan, QuorateError, Refused, ask, ms, pause, within_patience

# These refusals say that a lease has ended. Any other, such as NOPERM, would meet each further lease too.
ENDED = ("STALETOKEN", "NOTASK")


class Lease:
    """The right to a task or a lock. The library renews it until the work ends."""

    def __init__(self, token: int, seconds: float, renewal: Command) -> None:
        # The fencing token. Each later holder has a higher one.
        self.token = token
        self.ends, self._seconds, self._renewal = -math.inf, seconds, (*renewal, token, ms(seconds))

    @property
    def is_lost(self) -> bool:
        """Whether the work must stop: it was cancelled, or the lease could not be renewed in time."""
        return monotonic() >= self.ends


def begin(lease: Lease) -> Plan[None]:
    """Renews a new lease, because its reply may have taken any time. That also confirms the claim of a task."""
    lease.ends = yield from renewed(lease, monotonic() + lease._seconds)


def keep(lease: Lease) -> Plan[None]:
    """Renews a lease after each third of its time, until it is lost. A lost lease stays lost."""
    while not lease.is_lost:
        yield max(0.0, lease.ends - 2 / 3 * lease._seconds - monotonic())
        try:
            ends = yield from renewed(lease, lease.ends)
        except Refused:
            ends = -math.inf
        if not lease.is_lost:
            lease.ends = ends


def renewed(lease: Lease, until: float) -> Plan[float]:
    """Renews a lease, and returns the time until which it certainly lasts."""
    asked_at = monotonic()
    try:
        return asked_at + lease._seconds if (yield from ask(*lease._renewal, until=until)) else -math.inf
    except QuorateError as error:
        if isinstance(error, Refused) and error.code not in ENDED:
            raise
        return -math.inf


def lock(key: str, seconds: float, timeout: float) -> Plan[Lease]:
    owner, until = uuid.uuid4().hex, monotonic() + timeout
    while True:
        token = yield from ask("LOCK.ACQUIRE", key, owner, ms(seconds), until=within_patience(until))
        if token is not None:
            lease = Lease(token, seconds, ("LOCK.EXTEND", key))
            yield from begin(lease)
            if not lease.is_lost:
                return lease
        if monotonic() >= until:
            raise TimeoutError(f"the lock {key!r} was not free within {timeout} s")
        yield pause()


def unlock(key: str, lease: Lease) -> Plan[None]:
    """A lock that cannot be released ends with its lease."""
    until, lease.ends = lease.ends, -math.inf
    try:
        yield from ask("LOCK.RELEASE", key, lease.token, until=until)
    except QuorateError:
        return
