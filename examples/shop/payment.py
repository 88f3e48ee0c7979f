"""Charges customers for orders. A new customer has 100.00 to spend."""

from flask import request
from model import Order
from service import app, script, serve

OPENING_CENTS = 10_000
KEYS = ["{payment}left", "{payment}taken", "{payment}outcomes"]
take = script("take.lua")


@app.post("/<any(do, undo):action>")
def step(action: str) -> dict[str, str]:
    order = Order(**request.get_json())
    return {"outcome": take(KEYS, [action, order.id, order.customer, order.total_cents, OPENING_CENTS])}


if __name__ == "__main__":
    serve()
