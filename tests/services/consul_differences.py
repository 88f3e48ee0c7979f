"""The intended differences from Consul. docs/services/compatibility.md has the reason for each, under the same name.

A rule gets Consul's exchange and Quorate's. It removes its difference from their normalised replies, and nothing else.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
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


def side_by_side(consul: Exchange, quorate: Exchange) -> list[tuple[dict[str, Any], dict[str, Any]]]:
    """The JSON objects that are in the same place in both bodies."""

    def walk(theirs: Any, ours: Any) -> Iterator[tuple[Any, Any]]:
        if isinstance(theirs, dict) and isinstance(ours, dict):
            yield theirs, ours
            yield from (pair for name in theirs for pair in walk(theirs[name], ours.get(name)))
        elif isinstance(theirs, list) and isinstance(ours, list):
            yield from (pair for items in zip(theirs, ours) for pair in walk(*items))

    return list(walk(consul.body, quorate.body))


def replace_in_both(exchanges: tuple[Exchange, Exchange], change: Callable[[Any], Any]) -> None:
    for exchange in exchanges:
        exchange.body = change(exchange.body)


@difference("the service `consul`")
def the_members_are_not_in_their_nodes_list(consul: Exchange, _: Exchange) -> None:
    if consul.request.startswith("GET catalog/node/") and isinstance(consul.body, dict):
        consul.body["Services"].pop("consul", None)


@difference("the agent's description")
def fewer_details_of_the_agent(consul: Exchange, quorate: Exchange) -> None:
    def member(found: Any) -> Any:
        return found["Addr"], found["Status"], found["Tags"]["role"], found["Tags"]["dc"], found["Name"] != ""

    def agent(found: Any) -> Any:
        return sorted(found), member(found["Member"]), found["Meta"], {**found["Config"], "Revision": None, "Version": None}

    if quorate.request.startswith("GET agent/members"):
        replace_in_both((consul, quorate), lambda members: list(map(member, members)))
    if quorate.request.startswith("GET agent/self"):
        replace_in_both((consul, quorate), agent)


@difference("the result of a prepared query")
def results_repeat_no_headers(consul: Exchange, quorate: Exchange) -> None:
    if consul.request.endswith(("/execute", "/explain")) and consul.status == quorate.status == 200:
        for name in ("Index", "LastContact", "KnownLeader", "ConsistencyLevel"):
            consul.body.pop(name, None)
        for found in objects_in(consul.body):
            if "ServiceTags" in found:
                found["ServiceTags"] = found["ServiceTags"] or []


@difference("checks in `agent/health`")
def checks_are_shown_as_elsewhere(consul: Exchange, quorate: Exchange) -> None:
    if consul.request.startswith("GET agent/health/"):
        for found in (*objects_in(consul.body), *objects_in(quorate.body)):
            if found.get("Checks"):
                found["Checks"].sort(key=lambda check: check["CheckID"])
            if "CheckID" in found:
                found |= dict.fromkeys(("Type", "Definition", "ServiceTags"))


@difference("the order of lists")
def lists_in_another_order(consul: Exchange, quorate: Exchange) -> None:
    def in_order(entries: Any) -> Any:
        ordered = [entry | {"Checks": sorted(entry["Checks"], key=lambda check: check["CheckID"])} for entry in entries]
        return sorted(ordered, key=lambda entry: (entry["Node"]["Node"], entry["Service"]["ID"]))

    if consul.request.startswith("GET health/service/") and consul.status == quorate.status == 200:
        replace_in_both((consul, quorate), in_order)
    if consul.request.startswith(("GET catalog/nodes", "GET health/state/", "GET health/node/")) and quorate.status == 200:
        replace_in_both((consul, quorate), lambda found: sorted(found, key=lambda it: (it["Node"], it.get("CheckID", ""))))


@difference("empty fields")
def empty_objects(consul: Exchange, _: Exchange) -> None:
    for found in objects_in(consul.body):
        for name, value in found.items():
            if name.endswith(("Proxy", "Meta", "TaggedAddresses")) and value in (None, {"MeshGateway": {}, "Expose": {}}):
                found[name] = {}


@difference("an instance without an address")
def the_callers_address(consul: Exchange, quorate: Exchange) -> None:
    for theirs, ours in side_by_side(consul, quorate):
        if (theirs.get("ServiceAddress"), ours.get("ServiceAddress")) == ("", "127.0.0.1"):
            ours["ServiceAddress"] = ""
            ours.pop("ServiceTaggedAddresses")


@difference("the tags of a check")
def checks_show_the_current_tags(consul: Exchange, quorate: Exchange) -> None:
    for theirs, ours in side_by_side(consul, quorate):
        if theirs.get("Type") == "maintenance":
            theirs["ServiceTags"] = ours.get("ServiceTags")
        index = ours.get("ModifyIndex")
        if "CheckID" in ours and isinstance(index, dict) and isinstance(theirs.get("ModifyIndex"), dict):
            may_lag = ["to CreateIndex"] if index["the status is new"] else ["to CreateIndex", "to the earlier one"]
            theirs["ModifyIndex"] |= {name: "equal" for name in may_lag if index[name] == "equal"}


@difference("indexes in `agent/checks`")
def agent_checks_have_indexes(consul: Exchange, quorate: Exchange) -> None:
    for theirs, ours in side_by_side(consul, quorate):
        if theirs.get("ModifyIndex") == 0:
            ours["CreateIndex"] = ours["ModifyIndex"] = 0


@difference("`LockIndex`")
def lock_index_never_falls(consul: Exchange, _: Exchange) -> None:
    for found in objects_in(consul.body):
        if found.get("has grown by", 0) < 0:
            found["has grown by"] = 0


@difference("a transaction that changes nothing")
def transactions_give_stored_indexes(consul: Exchange, quorate: Exchange) -> None:
    # Consul's index is too high in the transaction's reply, so it has fallen in the next read.
    wrong = "above" if consul.request.startswith('PUT txn [{"KV": {"Verb": "lock"') else "below"
    for theirs, ours in side_by_side(consul, quorate):
        if "rank" in theirs and (theirs["to the earlier one"], ours.get("to the earlier one")) == (wrong, "equal"):
            theirs["to the earlier one"] = "equal"


@difference("a key that a transaction deletes and sets")
def the_key_keeps_its_create_index(consul: Exchange, quorate: Exchange) -> None:
    for theirs, ours in side_by_side(consul, quorate):
        if ours.get("Key") == "renewed" and ours["CreateIndex"]["to the earlier one"] == "equal":
            theirs["CreateIndex"] = ours["CreateIndex"]
            theirs["ModifyIndex"] |= {name: ours["ModifyIndex"][name] for name in ("rank", "to CreateIndex")}
            # Both have reset it, but only Quorate's key seems to be the earlier one.
            ours["LockIndex"]["has grown by"] += ours["LockIndex"]["has grown by"] == -1


@difference("a key with a doubled slash")
def a_read_needs_no_redirect(consul: Exchange, quorate: Exchange) -> None:
    is_redirected = consul.request.startswith("GET kv/") and (consul.status, quorate.status) == (301, 200)
    if is_redirected and consul.raw.headers["location"] == f"/v1/kv/{quorate.body[0]['Key']}":
        consul.status, consul.headers, consul.body = quorate.outcome()


@difference("the output of a probe")
def probes_store_no_body(consul: Exchange, quorate: Exchange) -> None:
    for theirs, ours in side_by_side(consul, quorate):
        if theirs.get("Type") in ("http", "tcp", "grpc"):
            theirs["Output"] = ours.get("Output")


@difference("a long lock delay")
def the_effective_lock_delay(consul: Exchange, _: Exchange) -> None:
    for found in objects_in(consul.body):
        if "LockDelay" in found:
            found["LockDelay"] = min(found["LockDelay"], 60 * 10**9)


@difference("the type of a `raw` value")
def raw_values_are_text(consul: Exchange, _: Exchange) -> None:
    if consul.request.endswith("?raw") and "content-type" in consul.headers:
        consul.headers["content-type"] = "text/plain; charset=utf-8"


@difference("unknown ids")
def unknown_ids(consul: Exchange, quorate: Exchange) -> None:
    # The reads that follow show whether something was removed.
    is_not_registered = "/deregister/" in consul.request and (consul.status, quorate.status) == (200, 404)
    if is_not_registered or (b"UUID must be 36 characters" in consul.raw.body and quorate.body in (True, [])):
        consul.status, consul.headers, consul.body = quorate.outcome()


@difference("the status of bad requests")
def bad_requests_are_no_server_errors(consul: Exchange, quorate: Exchange) -> None:
    is_bad_operation = b"unknown KV verb" in consul.raw.body or b"Must provide key" in consul.raw.body
    if (consul.status == 500 or is_bad_operation) and quorate.status in (400, 404):
        consul.status, consul.headers, consul.body = quorate.outcome()


@difference("headers")
def headers_of_reads(consul: Exchange, quorate: Exchange) -> None:
    if consul.status == 500:
        consul.headers = {}
    if consul.request.startswith(("GET agent/", "PUT txn")):
        consul.headers = quorate.headers | consul.headers


@difference("texts")
def other_wording(consul: Exchange, quorate: Exchange) -> None:
    if consul.status == quorate.status >= 400 and isinstance(quorate.body, bytes) and quorate.body:
        consul.body = quorate.body
    for found in (*objects_in(consul.body), *objects_in(quorate.body)):
        if found.get("What"):
            found["What"] = "a text"
        if str(found.get("Notes")).startswith("Maintenance mode is enabled"):
            found["Notes"] = "no reason"


@difference("indexes that Consul does not raise")
def indexes_always_rise(consul: Exchange, quorate: Exchange) -> None:
    if "x-consul-index" in consul.headers and quorate.headers.get("x-consul-index") == "right":
        consul.headers["x-consul-index"] = "right"
