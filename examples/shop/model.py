"""What the services agree on: an order, and the names of the saga queue and the event log."""

import json
from dataclasses import asdict, dataclass

# The common tag puts both keys into one shard, so a step and its event take one log entry. It works without the tag too.
SAGAS, EVENTS = "{shop}sagas", "{shop}events"
# The steps of an order's saga.
PARTICIPANTS = "stock", "payment"


@dataclass(frozen=True)
class Order:
    id: str
    customer: str
    product: str
    quantity: int
    total_cents: int
    note: str

    def to_json(self) -> str:
        return json.dumps(asdict(self))
