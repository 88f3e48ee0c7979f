"""Tries each resource of the shop with the certificate of each program."""

from __future__ import annotations

import json
from contextlib import closing

from kafka_connection import Connection
from running_shop import Shop, request

SERVICES = ("orders", "stock", "payment", "saga", "subscribers")
TOPIC_REFUSED = 29
# The programs that may read a key, and those that may write it.
KEYS = {
    **dict.fromkeys(("cart:none", "order:none", "rate:none", "prices"), ("orders", "orders")),
    "{shop}sagas": ("orders saga", "orders saga"),
    "{shop}events": ("orders saga subscribers", "orders saga"),
    "{stock}left": ("stock", "stock"),
    "{payment}left": ("payment", "payment"),
    "{view}totals": ("orders subscribers", "subscribers"),
    "{kafka}checkpoint": ("subscribers", "subscribers"),
    "other": ("", ""),
}
DISCOVERS = {"orders": ("stock",), "saga": ("stock", "payment"), "gateway": ("orders",), "prometheus": SERVICES}


def needed(user: str) -> set[str]:
    rights = {f"{verb} {key}" for key, users in KEYS.items() for verb, names in zip(("read", "write"), users) if user in names.split()}
    rights |= {f"discover {service}" for service in DISCOVERS.get(user, ())}
    rights |= {f"discover {user}", f"register {user}"} if user in SERVICES else set()
    return rights | ({"produce"} if user == "subscribers" else set())


def answer(shop: Shop, user: str, path: str, body: str | None = None, method: str = "POST") -> tuple[int, str]:
    """The first response that serves or refuses a request. An election on a busy host gives neither."""
    responses: list[tuple[int, str]] = []

    def is_decided() -> bool:
        responses.append(request(shop.live_port(), path, body, tls=shop.tls(user), method=method))
        return responses[-1][0] in (200, 403)

    shop.cluster.until(f"{path} serves or refuses {user}", is_decided)
    return responses[-1]


def permitted(shop: Shop, user: str) -> set[str]:
    """The requests that are not refused. None of them changes the shop's data."""
    outcomes = {}
    commands: dict[str, tuple[str, ...]] = {"list keys": ("SCAN", "0"), "flush": ("FLUSHALL", "malformed")}
    for key in KEYS:
        commands |= {f"read {key}": ("GET", key), f"write {key}": ("HDEL", key, "none")}
    with shop.connect(user) as db:
        for name, words in commands.items():
            reply = str(db.ask(*words))
            outcomes[name] = "NOPERM" not in reply and "NOAUTH" not in reply
    for service in SERVICES:
        [instance, *_] = json.loads(answer(shop, "root", f"/v1/catalog/service/{service}")[1])
        outcomes[f"discover {service}"] = instance["ServiceID"] in answer(shop, user, f"/v1/health/service/{service}")[1]
        same = json.dumps({field: instance[f"Service{field}"] for field in ("ID", "Name", "Address", "Port", "Tags")})
        outcomes[f"register {service}"] = answer(shop, user, "/v1/agent/service/register", same, "PUT")[0] != 403
    for path, body in {"/v1/kv/other": None, "/v3/kv/range": '{"key": "YQ=="}', "/v3/auth/user/list": "{}"}.items():
        outcomes[path] = answer(shop, user, path, body)[0] != 403
    with closing(Connection(shop.live_port() + 6, tls=shop.tls(user))) as broker:
        outcomes["produce"] = broker.produce("orders", None)["ErrorCode"] != TOPIC_REFUSED
        outcomes["produce elsewhere"] = broker.produce("other", None)["ErrorCode"] != TOPIC_REFUSED
        outcomes["consume"] = broker.fetch("orders", 0)["ErrorCode"] != TOPIC_REFUSED
    return {name for name, is_permitted in outcomes.items() if is_permitted}
