"""Keeps carts, takes orders, and shows both on pages."""

import json
import math
import re
import time
import uuid
from dataclasses import asdict
from typing import Any

from flask import Response, abort, jsonify, make_response, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue
from model import EVENTS, PARTICIPANTS, SAGAS, Order
from opentelemetry import propagate
from prometheus_client import Counter
from quorate import Step
from redis.client import Pipeline
from service import app, call, db, quorate, serve

# Bursts of 10 orders for each customer, and 2 a second in the long run.
RATE_LIMIT = (10, 2, 1000)
# A producer needs no functions. An undo is tried until it succeeds.
STEPS = [Step[None](name, tries=12) for name in PARTICIPANTS]
FIELDS = {"id": "[A-Za-z0-9-]{1,64}", "customer": ".{1,40}", "product": ".+", "quantity": "[1-9][0-9]?", "note": ".{0,200}"}
PRICE_LOOKUPS = Counter("shop_price_lookups", "Lookups of the price list, by the cache's answer", ["result"])
# The cache and the registry need a majority of the nodes, and a cart must not. So it uses the last prices that were seen.
last_prices: dict[str, int] = {}


@app.template_global()
def money(cents: int | str) -> str:
    return f"{int(cents) / 100:,.2f}"


def refusal(status: int, reason: str) -> Response:
    return make_response(jsonify(error=reason), status)


def prices() -> dict[str, int]:
    """The stock service's prices, cached for a minute. After a miss one instance loads them, and the others wait."""
    result, found = db.execute_command("CACHE.GET", "prices", 3000, "WAIT", 3000)
    PRICE_LOOKUPS.labels(result).inc()
    if result == "hit":
        return json.loads(found)
    loaded = call("stock", "GET", "/prices")
    if result == "load":
        db.execute_command("CACHE.SET", "prices", found, json.dumps(loaded), "EX", 60)
    return loaded


def remember_prices() -> None:
    last_prices.update(prices())
    time.sleep(60)


def field(name: str) -> str:
    value = request.values.get(name, "")
    if not re.fullmatch(FIELDS[name], value):
        abort(refusal(400, f"The field {name} must match {FIELDS[name]}."))
    return value


@app.get("/cart")
def cart() -> str:
    """A cart is a hash of quantities by product, under an eventual prefix. Any one node serves it."""
    customer = field("customer")
    found: Any = db.hgetall(f"cart:{customer}")
    lines = [(product, int(quantity), uuid.uuid4().hex[:12]) for product, quantity in sorted(found.items())]
    return render_template("cart.html", customer=customer, lines=lines, prices=last_prices or prices())


@app.post("/cart")
def change_cart() -> ResponseReturnValue:
    """Sets or removes a line. Unlike an increment, that is safe to repeat."""
    customer, product = field("customer"), field("product")
    if product not in (last_prices or prices()):
        return refusal(400, "There is no such product.")
    if "remove" in request.form:
        db.hdel(f"cart:{customer}", product)
    else:
        db.hset(f"cart:{customer}", product, field("quantity"))
    return redirect(url_for("cart", customer=customer), 303)


def order_in_form() -> Order:
    form = {name: field(name) for name in FIELDS}
    price_cents = prices().get(form["product"])
    if price_cents is None:
        abort(refusal(400, "There is no such product."))
    quantity = int(form["quantity"])
    return Order(form["id"], form["customer"], form["product"], quantity, quantity * price_cents, form["note"])


@app.post("/orders")
def place() -> ResponseReturnValue:
    """Places an order. The client chooses the id, so it can repeat a request whose response was lost."""
    order = order_in_form()
    allowed, _, wait_ms = db.execute_command("RATE.BUCKET", f"rate:{order.customer}", *RATE_LIMIT)
    if not allowed:
        return {"error": "Too many orders. Wait a moment."}, 429, {"Retry-After": str(math.ceil(wait_ms / 1000))}
    key, trace_context = f"order:{order.id}", dict[str, str]()
    propagate.inject(trace_context)
    payload = json.dumps({"order": asdict(order), "trace": trace_context})

    def commit(transaction: Pipeline) -> None:
        known = transaction.get(key)
        if known is None:
            transaction.multi()
            transaction.set(key, order.to_json())
            quorate.queue(SAGAS).add_to(transaction, order.id, payload, steps=STEPS, backoff=0.1, jitter=20)
            transaction.execute_command("EVENT.APPEND", EVENTS, order.id, "NONE", "placed", "placed", order.to_json())
        elif known != order.to_json():
            abort(refusal(409, "Another order has this id."))

    db.transaction(commit, key)
    # An eventual key cannot be in a transaction. After a crash between the two, the repeated request removes the line.
    if "from_cart" in request.form:
        db.hdel(f"cart:{order.customer}", order.product)
    return redirect("/", 303)


@app.get("/orders/<order_id>")
def history(order_id: str) -> ResponseReturnValue:
    """An order's events."""
    events = re.fullmatch(FIELDS["id"], order_id) and db.execute_command("EVENT.READ", EVENTS, order_id, 1)
    if not events:
        return refusal(404, "There is no such order.")
    return [{"version": version, "type": kind, "order": json.loads(data)} for version, _, _, kind, data in events]


@app.get("/")
def page() -> str:
    recent: Any = db.lrange("{view}recent", 0, -1)
    reads = db.pipeline()
    reads.hgetall("{view}totals")
    for order_id in recent:
        reads.hgetall(f"{{view}}order:{order_id}")
    totals, *orders = reads.execute()
    sagas = db.execute_command("TASK.STATS", SAGAS)
    stuck = sagas["stuck"] + sagas["failing-undos"]
    return render_template(
        "orders.html", prices=prices(), totals=totals, orders=orders, stuck=stuck, new_id=uuid.uuid4().hex[:12]
    )


if __name__ == "__main__":
    app.config["MAX_CONTENT_LENGTH"] = 16 << 10
    rule = "Path(`/`) || Path(`/cart`) || PathPrefix(`/orders`)"
    serve([remember_prices], ["traefik.enable=true", f"traefik.http.routers.shop.rule={rule}"])
