"""Follows the event log twice: to build the view that the page shows, and to copy the events to a Kafka topic."""

import json
import os
import time
from typing import Any

from confluent_kafka import KafkaError, Producer
from model import EVENTS, Order
from redis import WatchError
from redis.client import Pipeline
from service import CACERT, CERT, INSTANCE, KEY, db, log, serve

RECENT_ORDERS = 25
VIEW_CHECKPOINT, KAFKA_CHECKPOINT, KAFKA_LOCK = "{view}checkpoint", "{kafka}checkpoint", "{kafka}lock"
TLS = {"security.protocol": "SSL", "ssl.ca.location": CACERT, "ssl.certificate.location": CERT, "ssl.key.location": KEY}
producer = Producer({"bootstrap.servers": os.environ["SHOP_KAFKA"], **TLS})


def events_after(position: Any) -> list[tuple[str, dict[str, str]]]:
    """The next events with their positions. Waits up to a second for one."""
    reply: Any = db.xread({EVENTS: position or "0"}, count=100, block=1000)
    return reply[0][1] if reply else []


def apply(view: Pipeline, kind: str, order: Order) -> None:
    row = f"{{view}}order:{order.id}"
    view.hincrby("{view}totals", kind)
    if kind == "placed":
        view.hset(row, mapping=json.loads(order.to_json()) | {"state": kind})
        view.lpush("{view}recent", order.id)
        view.ltrim("{view}recent", 0, RECENT_ORDERS - 1)
    elif kind.endswith(".refused"):
        view.hset(row, "refused_by", kind.removesuffix(".refused"))
    elif kind in ("confirmed", "cancelled"):
        view.hset(row, "state", kind)
    if kind == "confirmed":
        view.hincrby("{view}totals", "revenue_cents", order.total_cents)


def project() -> None:
    """Counts each event once: the view and its checkpoint change together, and only if no other instance was faster."""
    checkpoint = db.get(VIEW_CHECKPOINT)
    if not (events := events_after(checkpoint)):
        return
    with db.pipeline() as view:
        try:
            view.watch(VIEW_CHECKPOINT)
            if view.get(VIEW_CHECKPOINT) != checkpoint:
                return
            view.multi()
            for _, event in events:
                apply(view, event["type"], Order(**json.loads(event["data"])))
            view.set(VIEW_CHECKPOINT, events[-1][0])
            view.execute()
        except WatchError:
            return


def publish() -> None:
    """Copies each event at least once: the checkpoint moves only when Kafka has acknowledged the events before it."""
    # With the lock, one instance publishes at a time. The others take over when it expires.
    token = db.execute_command("LOCK.ACQUIRE", KAFKA_LOCK, INSTANCE, 5000)
    if token is None:
        time.sleep(1)
        return
    errors: list[KafkaError | None] = []
    events = events_after(db.get(KAFKA_CHECKPOINT))
    for _, event in events:
        record = {"version": int(event["version"]), "type": event["type"], "order": json.loads(event["data"])}
        producer.produce("orders", json.dumps(record), event["stream"], on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if any(errors):
        log.warning("will publish again: %s", next(filter(None, errors)))
    elif events:
        db.execute_command("LOCK.SET", KAFKA_LOCK, token, KAFKA_CHECKPOINT, events[-1][0])


if __name__ == "__main__":
    serve([project, publish])
