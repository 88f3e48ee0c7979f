"""The intended differences from Consul. docs/services/compatibility.md has the reason for each, under the same name.

A rule gets Consul's exchange and Quorate's. It removes its difference from their normalised replies, and nothing else.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from typing import Any

from consul_transcript import Exchange, objects_in

Rule = Callable[[Exchange, Exchange], None]
DIFFERENCES: dict[str, Rule] = {}


def difference(name: str) -> Callable[[Rule], Rule]:
    return lambda rule: DIFFERENCES.setdefault(name, rule)


def reconcile(consul: Exchange, quorate: Exchange) -> set[str]:
    """Applies the rules until the replies are equal. Returns the names of those that have changed something."""
    for name, rule in DIFFERENCES.items():
        before = deepcopy((consul.outcome(), quorate.outcome()))
        if before[0] == before[1]:
            break
        rule(consul, quorate)
        if before != (consul.outcome(), quorate.outcome()):
            quorate.differences.add(name)
    return quorate.differences


def replace_in_both(exchanges: tuple[Exchange, Exchange], change: Callable[[Any], Any]) -> None:
    for exchange in exchanges:
        exchange.body = change(exchange.body)


@difference("the service `consul`")
def no_service_consul(consul: Exchange, _: Exchange) -> None:
    if consul.request.startswith("GET catalog/services") and isinstance(consul.body, dict):
        consul.body.pop("consul", None)
    if consul.request.startswith("GET catalog/node/") and isinstance(consul.body, dict):
        consul.body["Services"].pop("consul", None)


@difference("the agent's description")
def fewer_details_of_the_agent(consul: Exchange, quorate: Exchange) -> None:
    def member(found: Any) -> Any:
        return found["Addr"], found["Status"], found["Tags"]["role"], found["Tags"]["dc"], found["Name"] != ""

    def agent(found: Any) -> Any:
        return sorted(found), member(found["Member"]), found["Meta"], {**found["Config"], "Revision": None}

    if quorate.request.startswith("GET agent/members"):
        replace_in_both((consul, quorate), lambda members: list(map(member, members)))
    if quorate.request.startswith("GET agent/self"):
        replace_in_both((consul, quorate), agent)


@difference("the status of bad requests")
def bad_requests_are_no_server_errors(consul: Exchange, quorate: Exchange) -> None:
    if consul.status == 500 and quorate.status in (400, 404):
        consul.status, consul.headers = quorate.status, quorate.headers


@difference("the texts of errors")
def other_wording(consul: Exchange, quorate: Exchange) -> None:
    if consul.status == quorate.status >= 400 and isinstance(quorate.body, bytes) and quorate.body:
        consul.body = quorate.body
    for found in (*objects_in(consul.body), *objects_in(quorate.body)):
        if found.get("What"):
            found["What"] = "a text"


@difference("indexes that Consul does not raise")
def indexes_always_rise(consul: Exchange, quorate: Exchange) -> None:
    if "x-consul-index" in consul.headers and quorate.headers.get("x-consul-index") == "right":
        consul.headers["x-consul-index"] = "right"
