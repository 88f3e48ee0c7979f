"""Knows the products, and reserves them for orders."""

from flask import request
from model import Order
from service import app, script, serve

PRICES_CENTS = {"tea": 400, "mug": 900, "kettle": 3500}
OPENING_STOCK = {"tea": 1000, "mug": 300, "kettle": 10}
KEYS = ["{stock}left", "{stock}taken", "{stock}outcomes"]
take = script("take.lua")


@app.get("/prices")
def prices() -> dict[str, int]:
    return PRICES_CENTS


@app.post("/<any(do, undo):action>")
def step(action: str) -> dict[str, str]:
    order = Order(**request.get_json())
    return {"outcome": take(KEYS, [action, order.id, order.product, order.quantity, OPENING_STOCK[order.product]])}


if __name__ == "__main__":
    serve()
