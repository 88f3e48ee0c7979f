"""The example shop, from its one command to Ctrl-C. `-s` shows the figures."""

from __future__ import annotations

import json
import random
import re
import shutil
import socket
import subprocess
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from urllib.parse import urlencode

import pytest
from local_cluster import free_base_port
from running_shop import SOURCE, Shop, request
from shop_books import Books, Form, is_at_rest
from shop_rights import needed, permitted

CLIENTS = 8
SERVICES = ("saga", "stock", "payment", "subscribers", "orders")
MARKUP = '<img src=x onerror="alert(1)">'


def some_orders(count: int) -> list[Form]:
    """Random orders. The first three are sure to be confirmed, to find no stock, and to lack the money."""
    chance = random.Random(count)
    orders = [Form("sure", MARKUP, "mug", 1, MARKUP), Form("no-stock", "Ada", "kettle", 11), Form("no-money", "Ada", "tea", 26)]
    for number in range(len(orders), count):
        (product,) = chance.choices(["tea", "mug", "kettle"], [6, 3, 1])
        orders.append(Form(f"order-{number}", f"customer {chance.randrange(count // 10)}", product, chance.randint(1, 3)))
    return orders


def run_orders(shop: Shop, orders: list[Form], faults: list) -> Books:
    """Places a batch of orders for each fault, which strikes in the middle of it. Then waits until all have ended."""
    size = -(-len(orders) // len(faults))
    with ThreadPoolExecutor(CLIENTS) as pool:
        for number, fault in enumerate(faults):
            batch = [pool.submit(shop.place, order._asdict()) for order in orders[number * size :][:size]]
            batch[len(batch) // 2].result()
            fault()
            for placed in batch:
                placed.result()
    shop.cluster.until("all orders have ended", lambda: is_at_rest(shop))
    return Books(shop, orders)


def whole_traces(shop: Shop) -> int:
    """How many traces lead from the request through the saga to both participants, and to a node's part in the lookup."""
    reporters = defaultdict(set)
    for span in shop.spans():
        reporters[span["trace"]].add(span["node"].partition("-")[0] if "-" in span["node"] else "quorate")
    return sum(names >= {"orders", "saga", "stock", "payment", "quorate"} for names in reporters.values())


def check_orders_under_faults(shop: Shop, count: int, faults: list) -> None:
    started = time.monotonic()
    books = run_orders(shop, some_orders(count), faults)
    print("", *books.figures(), f"seconds: {time.monotonic() - started:.0f}", sep="\n")
    assert books.faults() == []
    assert books.endings().keys() >= {"confirmed", "no stock", "no money"}

    # A killed service loses the spans and counts that it had not passed on. Those of this order must arrive.
    shop.place(Form("traced", "Grace", "tea", 1)._asdict())
    shop.cluster.until("a whole trace has arrived", lambda: whole_traces(shop) > 0)
    for query in ('shop_steps_total{step="payment"}', 'shop_price_lookups_total{result="hit"}', 'up{job="quorate"}'):
        shop.cluster.until(f"Prometheus has {query}", lambda query=query: shop.metric(query) > 0)
    print(f"spans: {len(shop.spans())}, with {whole_traces(shop)} traces through all services and a node")
    print(f"Prometheus: {shop.metric('up'):.0f} targets are up; they count {shop.metric('shop_steps_total'):.0f} steps")


def check_requests(shop: Shop) -> None:
    """The page, repeats and refusals. `some_orders` must have been placed."""
    first = some_orders(3)[0]._asdict()
    assert shop.post(first)[0] == 303
    assert shop.post(first | {"quantity": 2})[0] == 409
    for field, value in [("id", "../x"), ("customer", ""), ("product", "gold"), ("quantity", -1), ("note", "x" * 201)]:
        status, body = shop.post(first | {"id": "bad", field: value})
        assert status == 400 and field in body
    assert [request(shop.port, f"/orders/{unknown}")[0] for unknown in ("bad", "x" * 2000)] == [404, 404]
    assert [event["version"] for event in json.loads(request(shop.port, "/orders/sure")[1])] == [1, 2, 3, 4]
    page = request(shop.port, "/")[1]
    assert "<img" not in page and page.count("&lt;img src=x") == 2


def check_a_late_do_is_refused(shop: Shop) -> None:
    late = Form("late", "Ada", "tea", 1)
    body = json.dumps(late._asdict() | {"total_cents": late.total_cents})
    for service in ("stock", "payment"):
        port = json.loads(request(shop.live_port(), f"/v1/catalog/service/{service}", tls=shop.tls())[1])[0]["ServicePort"]
        assert [json.loads(request(port, path, body)[1]) for path in ("/undo", "/do")] == [{"outcome": "undone"}] * 2


def check_each_program_is_refused_outside_its_rights(shop: Shop) -> None:
    users = (*SERVICES, "gateway", "prometheus")
    assert {user: permitted(shop, user) for user in users} == {user: needed(user) for user in users}


def check_the_cart_works_with_one_node(shop: Shop) -> None:
    def send(path: str, **form: object) -> int:
        return request(shop.port, path, urlencode(form | {"customer": MARKUP}), "application/x-www-form-urlencoded")[0]

    def await_cart(what: str, *lines: str) -> None:
        def is_shown() -> bool:
            status, page = request(shop.port, f"/cart?{urlencode({'customer': MARKUP})}")
            assert "<img" not in page
            return status == 200 and re.findall(r"\d+ × \w+", page) == list(lines)

        shop.cluster.until(what, is_shown)

    for product in ("tea", "mug"):
        shop.cluster.until("a line is added", lambda product=product: send("/cart", product=product, quantity=1) == 303)
    await_cart("the cart has both lines", "1 × mug", "1 × tea")
    shop.place(Form("from-cart", MARKUP, "mug", 1)._asdict() | {"from_cart": ""})
    await_cart("the ordered line is gone", "1 × tea")
    shop.kill_nodes(2, 3)
    shop.cluster.until("the last node takes a line", lambda: send("/cart", product="kettle", quantity=2) == 303)
    shop.cluster.until("it removes one", lambda: send("/cart", product="tea", remove="") == 303)
    await_cart("it shows the cart", "2 × kettle")
    assert send("/cart", product="gold", quantity=1) == 400


def test_a_few_orders_add_up_after_a_service_and_two_nodes_are_killed(cluster):
    shop = Shop(cluster, instances=1)
    check_orders_under_faults(shop, 20, [partial(shop.kill, "stock-1"), partial(shop.kill_nodes, 0, 1)])
    check_requests(shop)
    check_a_late_do_is_refused(shop)
    check_each_program_is_refused_outside_its_rights(shop)
    check_the_cart_works_with_one_node(shop)
    assert shop.press_ctrl_c() == []


@pytest.mark.full
def test_a_thousand_orders_add_up_while_services_and_two_nodes_are_killed(cluster):
    shop = Shop(cluster, instances=2)
    kills = [partial(shop.kill, f"{service}-{number}") for number in (1, 2) for service in SERVICES]
    # Each node is killed once at least, and so is each leader. The last two stay down.
    faults = [*kills[:2], partial(shop.kill_nodes, 0, 1), *kills[2:5], shop.restart_nodes]
    faults += [
        *kills[5:7],
        partial(shop.kill_nodes, 2, 3),
        *kills[7:],
        shop.restart_nodes,
        partial(shop.kill_nodes, 4, 0),
        *kills[:5],
    ]
    check_orders_under_faults(shop, 1000, faults)
    with ThreadPoolExecutor(CLIENTS) as pool:
        cluster.until("a customer is limited", lambda: 429 in dict(pool.map(shop.post, [some_orders(3)[0]._asdict()] * 20)))
    assert shop.press_ctrl_c() == []


@pytest.mark.full
def test_the_check_finds_bugs_in_the_shop(cluster, tmp_path):
    bugs = {
        "orders": ("orders.py", "transaction.set(key, order.to_json())", "pass"),
        "events": ("record.lua", "if state == 'undone' then append('cancelled') end", ""),
        "stock": ("take.lua", "if outcome == 'taken' then move(-amount) end", ""),
        "money": ("payment.py", "order.total_cents", "order.total_cents + 1"),
        "projection": ("subscribers.py", "view.set(VIEW_CHECKPOINT, events[-1][0])", "view.set(VIEW_CHECKPOINT, events[0][0])"),
        "topic": (
            "subscribers.py",
            "    for _, event in events:\n        record",
            "    for _, event in events[1:]:\n        record",
        ),
    }
    source = shutil.copytree(SOURCE, tmp_path / "examples" / "shop")
    for name, old, new in bugs.values():
        code = (source / name).read_text()
        assert code.count(old) == 1
        (source / name).write_text(code.replace(old, new))
    books = run_orders(Shop(cluster, 1, source), some_orders(20), [lambda: None])
    assert books.faults() == list(bugs)
    # A missing event is enough to set the view apart from the sagas. The counts must show the view's own bug.
    assert books.totals["confirmed"] > len(books.confirmed)


def test_a_missing_binary_and_a_taken_port_are_named(binary, tmp_path):
    port = free_base_port(1)
    with socket.create_server(("127.0.0.1", port)):
        for program, advice in [(tmp_path / "quorate", "cargo build --release"), (binary, f"Port {port} cannot be used")]:
            command = [sys.executable, SOURCE / "run.py", f"--quorate={program}", f"--port={port}", f"--dir={tmp_path}"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            assert done.returncode != 0 and advice in done.stderr


def test_the_data_of_an_insecure_shop_is_refused_with_advice(binary, tmp_path):
    (tmp_path / "quorate" / "n1").mkdir(parents=True)
    command = [sys.executable, SOURCE / "run.py", f"--quorate={binary}", f"--dir={tmp_path}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 0 and "Move or remove it" in done.stderr
