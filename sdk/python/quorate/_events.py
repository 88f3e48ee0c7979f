"""Aggregates: states that are built from the events of one stream."""

import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import reduce
from time import monotonic
from typing import Generic, NamedTuple

from ._requests import PATIENCE, Plan, Refused, T, ask, pause
from ._tasks import checked

PAGE_EVENTS = 1000
# So many events of any size fit into one reply.
SAFE_PAGE_EVENTS = 28


class Event(NamedTuple):
    type: str
    data: str = ""
    metadata: str = ""


@dataclass(frozen=True)
class Stream(Generic[T]):
    log: str
    name: str
    initial: Callable[[], T]
    apply: Callable[[T, Event], T]

    def load(self, count: int = PAGE_EVENTS) -> Plan[tuple[T, int, set[str]]]:
        """The state, the version, and the ids of all events."""
        state, version, ids = self.initial(), 0, set[str]()
        while True:
            # Each page begins with the last event again. If that was erased meanwhile, the pages would not fit together.
            try:
                page = yield from ask("EVENT.READ", self.log, self.name, version, "COUNT", count, "WITHMETADATA")
            except Refused as error:
                if count == SAFE_PAGE_EVENTS or "the answer would have" not in str(error):
                    raise
                count = SAFE_PAGE_EVENTS
                continue
            if version and (not page or page[0][0] != version):
                return (yield from self.load(count))
            new = page[1:] if version else page
            for version, _, id, *event in new:
                state = self.apply(state, Event(*event))
                ids.add(id)
            if len(page) < count:
                return state, version, ids

    def update(self, decide: Callable[[T], Sequence[Event]], request: str | None) -> Plan[T]:
        """The ids of the events come from the request, never from the version. Equal events of two writers then both count."""
        if request == "":
            raise ValueError("the id of a request must not be empty")
        request, until = uuid.uuid4().hex if request is None else request, monotonic() + PATIENCE
        while True:
            state, version, ids = yield from self.load()
            if f"{request}/0" in ids or not (events := list(decide(state))):
                return state
            words = [word for at, event in enumerate(events) for word in (f"{request}/{at}", *map(checked, event))]
            try:
                yield from ask("EVENT.APPEND", self.log, self.name, "WITHMETADATA", version, *words)
                return reduce(self.apply, events, state)
            except Refused as error:
                # The second code means that another attempt of this request has come first, and has decided otherwise.
                if error.code not in ("WRONGVERSION", "EVENTCONFLICT") or monotonic() >= until:
                    raise
            yield pause()
