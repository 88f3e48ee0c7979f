"""Reads all that the shop has stored, and compares it with the orders that were sent."""

from __future__ import annotations

import json
import subprocess
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from kafka_programs import kcat
from nodes import WITHIN_S
from running_shop import Shop

SAGAS, EVENTS = "{shop}sagas", "{shop}events"
PRICES_CENTS = {"tea": 400, "mug": 900, "kettle": 3500}
OPENING_STOCK = {"tea": 1000, "mug": 300, "kettle": 10}
OPENING_CENTS = 10_000
ENDINGS = {"done": "confirmed", "undone": "cancelled"}
# The events of an order, by what has ended it. The last two are those of a service that did not answer in any try.
HISTORIES = {
    "placed stock.taken payment.taken confirmed": "confirmed",
    "placed stock.refused stock.undone cancelled": "no stock",
    "placed stock.taken payment.refused payment.undone stock.undone cancelled": "no money",
    "placed stock.undone cancelled": "no answer",
    "placed stock.taken payment.undone stock.undone cancelled": "no answer",
}


class Form(NamedTuple):
    id: str
    customer: str
    product: str
    quantity: int
    note: str = ""

    @property
    def total_cents(self) -> int:
        return self.quantity * PRICES_CENTS[self.product]


def text(reply: Any) -> Any:
    return [text(part) for part in reply] if isinstance(reply, list) else reply.decode() if isinstance(reply, bytes) else reply


def pairs(reply: Any) -> dict[str, Any]:
    words = text(reply or [])
    return dict(zip(words[::2], words[1::2]))


def is_at_rest(shop: Shop) -> bool:
    """Whether no saga has work left, and both subscribers have reached the end of the log."""
    with shop.connect() as db:
        counts = pairs(db.ask("TASK.INFO", SAGAS))
        last = text(db.ask("XREVRANGE", EVENTS, "+", "-", "COUNT", 1))[0][0]
        return (
            counts["waiting"] + counts["running"] == 0
            and text(db.ask("MGET", "{view}checkpoint", "{kafka}checkpoint")) == [last] * 2
        )


class Books:
    """What a shop at rest has stored about these orders."""

    def __init__(self, shop: Shop, orders: Sequence[Form]) -> None:
        self.orders = orders
        with shop.connect() as db:

            def amounts(key: str) -> Counter[str]:
                return Counter({name: int(amount) for name, amount in pairs(db.ask("HGETALL", key)).items()})

            self.stored = [
                json.loads(text(each) or "{}") for each in db.ask_all([("GET", f"order:{order.id}") for order in orders])
            ]
            self.states = [
                pairs(each).get("state", "") for each in db.ask_all([("TASK.INFO", SAGAS, order.id) for order in orders])
            ]
            self.rows = [pairs(each) for each in db.ask_all([("HGETALL", f"{{view}}order:{order.id}") for order in orders])]
            events = [pairs(fields) for _, fields in text(db.ask("XRANGE", EVENTS, "-", "+"))]
            self.totals = amounts("{view}totals")
            self.stock_left, self.stock_taken = amounts("{stock}left"), amounts("{stock}taken")
            self.money_left, self.money_taken = amounts("{payment}left"), amounts("{payment}taken")
        self.events = [(event["stream"], int(event["version"]), event["type"]) for event in events]
        self.histories: dict[str, list[str]] = defaultdict(list)
        for order_id, _, kind in self.events:
            self.histories[order_id].append(kind)
        self.confirmed = [order for order, state in zip(orders, self.states) if state == "done"]
        broker = f"127.0.0.1:{shop.live_port() + 6}"
        files = {"ca": "ca.pem", "certificate": "client-root.pem", "key": "client-root.key"}
        login = ["-Xsecurity.protocol=SSL", *(f"-Xssl.{kind}.location={shop.certs / name}" for kind, name in files.items())]
        topic = subprocess.check_output([kcat(), "-b", broker, *login, "-C", "-t", "orders", "-e", "-q"], timeout=WITHIN_S)
        self.records = [
            (record["order"]["id"], record["version"], record["type"]) for record in map(json.loads, topic.splitlines())
        ]

    def endings(self) -> Counter[str]:
        return Counter(HISTORIES.get(" ".join(history), "other") for history in self.histories.values())

    def faults(self) -> list[str]:
        """The names of the rules that are broken."""
        ids, endings = [order.id for order in self.orders], [ENDINGS.get(state) for state in self.states]
        sold, paid = Counter[str](), Counter[str]()
        for order in self.confirmed:
            sold[order.product] += order.quantity
            paid[order.customer] += order.total_cents
        totals = Counter(kind for _, _, kind in self.events) + Counter(revenue_cents=paid.total())
        rules = {
            "orders": self.stored == [order._asdict() | {"total_cents": order.total_cents} for order in self.orders],
            "sagas": None not in endings,
            "events": {key: history[-1] for key, history in self.histories.items()} == dict(zip(ids, endings))
            and "other" not in self.endings(),
            "stock": adds_up(OPENING_STOCK, self.stock_left, self.stock_taken, sold),
            "money": adds_up(dict.fromkeys(self.money_left, OPENING_CENTS), self.money_left, self.money_taken, paid),
            "projection": self.totals == totals and [row.get("state") for row in self.rows] == endings,
            "topic": set(self.records) == set(self.events),
        }
        return [name for name, holds in rules.items() if not holds]

    def figures(self) -> list[str]:
        return [
            f"orders: {len(self.orders)}; " + ", ".join(f"{count} {ending}" for ending, count in sorted(self.endings().items())),
            f"stock: {self.stock_left.total()} left + {self.stock_taken.total()} sold, of {sum(OPENING_STOCK.values())}",
            f"cents: {self.money_left.total()} left + {self.money_taken.total()} paid, of {OPENING_CENTS * len(self.money_left)}",
            f"events: {len(self.events)}; the projection counts {self.totals.total() - self.totals['revenue_cents']}",
            f"topic: {len(set(self.records))} events, and {len(self.records) - len(set(self.records))} repeats",
        ]


def adds_up(opening: Mapping[str, int], left: Counter[str], taken: Counter[str], ordered: Counter[str]) -> bool:
    """Whether exactly the amounts of the confirmed orders have left their accounts, and no account is overdrawn."""
    return taken == ordered and left + taken == Counter(opening) and min(left.values()) >= 0
