"""The requests that Consul and Quorate both get. A case is a function of a `Transcript`, and needs no expected result."""

from __future__ import annotations

import random
from base64 import b64encode
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from consul_transcript import UNKNOWN_SESSION, Transcript
from registries import PASSING

Case = Callable[[Transcript], None]
CASES: dict[str, Case] = {}
TTL = {"TTL": "10m"}
NO_DELAY = {"LockDelay": "0s"}


def case(function: Case) -> Case:
    CASES[function.__name__] = function
    return function


def operation(verb: str, key: str, value: bytes | None = None, **fields: object) -> dict[str, object]:
    return {"KV": {"Verb": verb, "Key": key, **({} if value is None else {"Value": b64encode(value).decode()}), **fields}}


def read_service(t: Transcript, name: str) -> None:
    t.get("agent/services", "agent/checks", "catalog/services", f"catalog/service/{name}", f"health/checks/{name}")
    t.get(f"health/service/{name}", f"health/service/{name}?passing")


@case
def cluster(t: Transcript) -> None:
    t.get("status/leader", "status/peers", "catalog/datacenters", "catalog/nodes", "agent/members", "agent/members?segment=_all")
    t.get("agent/self", "health/node/quorate", "health/node/nobody", "catalog/nodes?dc=dc1", "catalog/nodes?dc=elsewhere")
    t.get("catalog/node/nobody", "session/node/nobody", "catalog/nodes?near=_agent", "catalog/nodes?node-meta=rack:1")


@case
def empty_results(t: Transcript) -> None:
    read_service(t, "nothing")
    t.get("kv/nothing", "kv/nothing?raw", "kv/nothing?recurse", "kv/nothing?keys", "kv/?keys", "kv/?recurse")
    t.get("session/list", f"session/info/{UNKNOWN_SESSION}", "health/state/critical", "health/state/any")


@case
def values_and_flags(t: Transcript) -> None:
    for value in (b"one", b"one", b"two", b"", None, bytes(range(256)), b"<html><script>", b'{"a": 1}'):
        t.put("kv/value", value)
        t.get("kv/value", "kv/value?raw")
    for flags in ("1", "1", str(2**63), str(2**64 - 1), str(2**64), "-1", "many", "0"):
        t.put(f"kv/value?flags={flags}", b"flagged")
        t.get("kv/value")
    for size in (512 << 10, (512 << 10) + 1):
        t.put("kv/large", b"x" * size)
    for _ in range(2):
        t.delete("kv/value")
        t.get("kv/value")
    t.put("kv/value", b"again")
    t.get("kv/value", "kv/value?pretty")


@case
def names_of_keys(t: Transcript) -> None:
    for key in ("a%20b", "a+b", "%C3%A4", "a%2Fb", "a%3Fb", "a%25b", "folder/", "UPPER", "upper", "a:b", "%22%3C"):
        t.put(f"kv/names/{key}", key.encode())
        t.get(f"kv/names/{key}")
    t.get("kv/names?keys", "kv/names?recurse", "kv/names//upper")
    t.get("kv/")
    t.put("kv/", b"no key")
    t.delete("kv/")


@case
def trees(t: Transcript) -> None:
    for key in ("tree", "tree/", "tree/a", "tree/b/c", "tree/b/d", "tree/b-e", "tree/f--g", "trees", "tref"):
        t.put(f"kv/{key}", key.encode())
    t.get("kv/tree?recurse", "kv/tree/?recurse=", "kv/tree/b?recurse=true", "kv/tree/b/?recurse=1", "kv/?recurse")
    t.get("kv/tree?keys", "kv/tree?keys=True&separator=/", "kv/tree/?keys&separator=%2F", "kv/tree/?keys&separator=--")
    t.get("kv/?keys&separator=/", "kv/tree/?keys&separator=", "kv/tree/?keys&recurse", "kv/tree/?recurse&separator=/")
    t.get("kv/tree/a?recurse&raw", "kv/tree/b")
    for path in ("kv/tree/b", "kv/tree/b/?recurse", "kv/tree/f--g", "kv/tree?recurse&cas=1", "kv/tree?recurse", "kv/?recurse"):
        t.delete(path)
        t.get("kv/tree/?recurse", "kv/tre?keys")


@case
def compare_and_swap(t: Transcript) -> None:
    t.put("kv/cas?cas=1", b"no such key")
    t.delete("kv/cas?cas=1")
    t.delete("kv/cas?cas=0")
    for value in (b"first", b"second"):
        t.put("kv/cas?cas=0", value)
    index = t.modify_index("cas")
    for value in (b"first", b"third", b"fourth"):
        t.put(f"kv/cas?cas={index}", value)
        t.get("kv/cas")
    for wrong in ("0", str(index), "soon", "-1"):
        t.delete(f"kv/cas?cas={wrong}")
    t.put("kv/cas?cas=soon")
    t.delete(f"kv/cas?cas={t.modify_index('cas')}")
    t.get("kv/cas")


@case
def sessions(t: Transcript) -> None:
    body: object
    for body in (None, {}, {"name": "lower", "ttl": "600s", "BEHAVIOR": "delete", "lockdelay": "1500ms"}, {"TTL": "1h30m"}):
        session = t.session(body)
        t.get(f"session/info/{session}")
        t.put(f"session/renew/{session}")
    t.session({"Colour": "blue"})
    for delay in (0, 5, 5_000_000_000, "2m"):
        t.get(f"session/info/{t.session({'LockDelay': delay})}")
    t.get(f"session/info/{t.session({'Node': 'quorate', 'Checks': ['serfHealth']})}", "session/list", "session/node/quorate")
    for _ in range(2):
        t.put(f"session/destroy/{session}")
        t.put(f"session/renew/{session}")
        t.get(f"session/info/{session}", "session/list")


@case
def bad_sessions(t: Transcript) -> None:
    body: object
    for body in ({"TTL": "25h"}, {"TTL": "soon"}, {"Behavior": "keep"}, {"LockDelay": "long"}, {"Name": 1}, b"{", []):
        t.session(body)
    for call in ("renew", "destroy"):
        t.put(f"session/{call}/")
        t.put(f"session/{call}/no-id")
    t.get("session/info/", "session/info/no-id", "session/list")


@case
def locks(t: Transcript) -> None:
    first, second = t.session(NO_DELAY), t.session(NO_DELAY)
    options = (
        *(f"release={first}", f"acquire={first}", f"acquire={first}&flags=3", f"acquire={second}", f"release={second}"),
        *("flags=4", f"release={first}", f"release={first}", f"acquire={second}", f"acquire={UNKNOWN_SESSION}"),
        *(f"release={UNKNOWN_SESSION}", f"acquire={second}&release={second}", f"acquire={second}&cas=0"),
    )
    for number, option in enumerate(options):
        t.put(f"kv/lock?{option}", str(number).encode())
        t.get("kv/lock")
    t.put(f"kv/lock?cas={t.modify_index('lock')}", b"locks are advisory")
    t.get("kv/lock")
    t.delete("kv/lock")
    t.put(f"kv/lock?acquire={first}")
    t.put(f"session/destroy/{second}")
    t.get("kv/lock")


@case
def the_end_of_a_session(t: Transcript) -> None:
    other = t.session()
    for name, body in {"kept": NO_DELAY, "deleted": NO_DELAY | {"Behavior": "delete"}, "delayed": {"LockDelay": "60s"}}.items():
        session = t.session(body)
        for key in ("held", "also-held", "released"):
            t.put(f"kv/{name}/{key}?acquire={session}&flags=7", b"value")
        t.put(f"kv/{name}/released?release={session}")
        with t.blocked(f"kv/{name}/held"):
            t.put(f"session/destroy/{session}")
        t.get(f"kv/{name}?recurse")
        t.put(f"kv/{name}/held?acquire={session}")
        for key in ("held", "released"):
            t.put(f"kv/{name}/{key}?acquire={other}")
        t.put("txn", [operation("lock", f"{name}/also-held", Session=other)])
        t.get(f"kv/{name}?recurse")


@case
def a_session_with_a_check(t: Transcript) -> None:
    t.put("agent/check/register", {"Name": "alive", **TTL})
    t.session({"Checks": ["alive"]})
    t.session({"Checks": ["nothing"]})
    t.put("agent/check/pass/alive")
    session = t.session({"Checks": ["alive"]})
    t.put(f"kv/checked?acquire={session}")
    t.put("agent/check/warn/alive")
    with t.blocked("kv/checked"):
        t.put("agent/check/fail/alive")
    t.get("session/list")


@case
def a_check_of_the_node(t: Transcript) -> None:
    t.register("hosted", "hosted")
    for call in ("register", "pass/disk", "fail/disk", "deregister/disk"):
        t.put(f"agent/check/{call}", {"Name": "disk", **TTL} if call == "register" else None)
        t.get("health/service/hosted", "health/service/hosted?passing", "health/checks/hosted", "agent/checks")


@case
def transactions(t: Transcript) -> None:
    def run(*operations: object) -> None:
        t.put("txn", list(operations))
        t.get("kv/txn?recurse")

    session = t.session(NO_DELAY)
    run(operation("set", "txn/a", b"1", Flags=2**64 - 1), operation("set", "txn/b/c"), operation("get", "txn/a"))
    index = t.modify_index("txn/a")
    run(operation("get", "txn/a"), operation("get-tree", "txn/"), operation("get-tree", "none"))
    run(operation("check-index", "txn/a", Index=index), operation("check-not-exists", "txn/z"))
    run(operation("set", "txn/z"), operation("get", "txn/none"), operation("check-not-exists", "txn/a"))
    for value in (b"2", b"3"):
        run(operation("cas", "txn/a", value, Index=index), operation("cas", "txn/new", value, Index=0))
    for verb in ("check-session", "unlock", "lock", "lock", "check-session", "unlock"):
        run(operation(verb, "txn/a", b"locked", Session=session))
    run(operation("lock", "txn/a", Session=UNKNOWN_SESSION))
    run(operation("set", "txn/d", b"1"), operation("set", "txn/d", b"2"), operation("delete", "txn/d"), operation("set", "txn/d"))
    run(operation("delete-cas", "txn/a", Index=index))
    run(operation("delete-cas", "txn/a", Index=t.modify_index("txn/a")), operation("delete", "txn/none"))
    run(operation("delete-tree", "txn/b"), operation("set", "txn/b/e"), operation("get-tree", "txn/b"))
    run({"kv": {"verb": "set", "key": "txn/lower", "value": "eA=="}})
    run(*(operation("set", f"txn/many/{number}") for number in range(64)))
    run(operation("delete-tree", "txn/"))


@case
def a_key_that_a_transaction_deletes_and_sets(t: Transcript) -> None:
    session = t.session(NO_DELAY)
    t.put(f"kv/renewed?acquire={session}&flags=1", b"old")
    t.get("kv/renewed")
    t.put("txn", [operation("delete", "renewed"), operation("set", "renewed", b"new")])
    t.get("kv/renewed")


@case
def bad_transactions(t: Transcript) -> None:
    too_many = [operation("set", f"txn/{number}") for number in range(129)]
    bad_value = {"KV": {"Verb": "set", "Key": "txn/a", "Value": "not base64"}}
    body: object
    for body in ([], b"", b"[", {}, [operation("swap", "txn/a")], [operation("set", "")], [bad_value], too_many):
        t.put("txn", body)
    t.get("kv/txn?recurse")


@case
def registration(t: Transcript) -> None:
    full = {"Tags": ["b", "a"], "Meta": {"version": "2"}, "Weights": {"Passing": 5, "Warning": 2}, "Port": 65535}
    named, overridden = {"Address": "db.example", "Tags": [], "Meta": {}}, {"Address": "::1", "EnableTagOverride": True}
    for fields in ({}, {}, full, named, overridden):
        t.register("web", "web-1", **fields)
        read_service(t, "web")
        t.get("agent/service/web-1", "catalog/node/quorate")
    t.get("agent/service/nothing")
    t.put("agent/service/register", {"name": "lower", "ADDRESS": "127.0.0.1", "tags": None, "check": None, "checks": None})
    read_service(t, "lower")
    t.register("renamed", "web-1", Check=TTL)
    read_service(t, "web")
    read_service(t, "renamed")
    for instance in ("web-1", "web-1", "lower"):
        t.put(f"agent/service/deregister/{instance}")
        read_service(t, "renamed")


@case
def an_instance_without_an_address(t: Transcript) -> None:
    t.put("agent/service/register", {"Name": "local", "Port": 1})
    t.get("catalog/service/local")


@case
def bad_registrations(t: Transcript) -> None:
    body: object
    for body in (b"", b"{", [], {}, {"ID": "no-name"}, {"Name": 1}):
        t.put("agent/service/register", body)
    checks = ({"TTL": "soon"}, {"TTL": "1m", "Status": "fine"}, {"Interval": "1s"}, {"Args": ["true"], "Interval": "1s"})
    fields: Any
    for fields in (
        *({"Port": "80"}, {"Tags": "a"}, {"Meta": {"a b": "c"}}, {"Meta": {"a": 1}}, {"Weights": {"Passing": 0}}),
        *({"Address": "0.0.0.0"}, {"Colour": "blue"}),
        *({"Check": check} for check in checks),
    ):
        t.register("bad", "bad", **fields)
    for check in (b"", {"TTL": "1m"}, {"Name": "bad"}, {"Name": "bad", "TTL": "1m", "ServiceID": "nothing"}):
        t.put("agent/check/register", check)
    t.get("agent/services", "agent/checks")
    t.get("catalog/service/", "health/service/", "health/checks/", "health/node/", "health/state/")


@case
def tags_and_states(t: Transcript) -> None:
    instances = {"c": (["blue", "v1"], "passing"), "a": (["blue"], "warning"), "b": (["Green"], "critical"), "d": ([], "passing")}
    for instance, (tags, status) in instances.items():
        t.register("api", f"api-{instance}", Tags=tags, Check=TTL | {"Status": status})
    t.register("api", "api-unchecked")
    t.register("api-2", "other", Tags=["blue"])
    for query in ("", "tag=blue", "tag=blue&tag=v1", "tag=green", "tag=none", "dc=dc1", "stale", "stale=", "consistent=1"):
        t.get(f"health/service/api?{query}", f"catalog/service/api?{query}")
    for query in ("passing", "passing=", "passing=1", "passing=True", "passing=false", "passing=maybe", "passing&tag=blue"):
        t.get(f"health/service/api?{query}")
    t.get(*(f"health/state/{state}" for state in ("any", "passing", "warning", "critical")))
    t.get("health/node/quorate", "health/checks/api", "catalog/services", "health/service/API", "catalog/service/API")


@case
def ttl_checks(t: Transcript) -> None:
    t.register("job", "job", Check=TTL | {"Notes": "a note"})
    read_service(t, "job")
    for call in ("pass/service:job", "pass/service%3Ajob", "warn/service:job?note=slow+disk", "fail/service:job?note=%3Cb%3E"):
        t.put(f"agent/check/{call}")
        read_service(t, "job")
    for body in ({"Status": "passing", "Output": "fine"}, {"status": "warning"}, {"Status": "fine"}, {}, b""):
        t.put("agent/check/update/service:job", body)
        t.get("agent/checks", "health/checks/job")
    t.put("agent/check/warn/service:job?note=only+the+output")
    t.get("agent/checks")
    t.put("agent/check/pass/service:job")
    t.register("job", "job", Check=TTL | {"Notes": "a note"})
    t.get("health/service/job?passing")
    for call in ("pass", "warn", "fail", "deregister"):
        t.put(f"agent/check/{call}/nothing")
    t.put("agent/check/update/nothing", {"Status": "passing"})


@case
def several_checks(t: Transcript) -> None:
    t.register("db", "db", Checks=[PASSING, PASSING, PASSING | {"CheckID": "named", "Name": "a name"}])
    t.put("agent/check/register", {"name": "added", "ttl": "10m", "serviceid": "db"})
    t.put("agent/check/register", {"ID": "with-id", "Name": "with an id", "ServiceID": "db", "Notes": "a note", **PASSING})
    read_service(t, "db")
    for call in ("pass/added", "fail/service:db:2", "deregister/service:db:2"):
        t.put(f"agent/check/{call}")
        t.get("health/service/db?passing")
    for path in ("agent/service/register", "agent/service/register?replace-existing-checks=true"):
        t.put(path, {"Name": "db", "Address": "127.0.0.1", "Port": 1, "Check": PASSING})
        t.get("agent/checks")
    t.put("agent/service/deregister/db")
    read_service(t, "db")


@case
def maintenance(t: Transcript) -> None:
    t.register("cache", "cache", Check=PASSING)
    for query in ("enable=true&reason=upgrade", "enable=true", "enable=false", "enable=false", "enable=1", "enable=maybe", ""):
        t.put(f"agent/service/maintenance/cache?{query}")
        t.get("health/service/cache?passing", "health/checks/cache")
    t.register("cache", "cache", Tags=["new"], Check=PASSING)
    t.get("health/service/cache?passing", "health/checks/cache")
    t.put("agent/service/maintenance/nothing?enable=true")


@case
def maintenance_of_the_node(t: Transcript) -> None:
    t.register("resting", "resting")
    for query in ("enable=true&reason=upgrade", "enable=true", "enable=false", "enable=1", "enable=false", ""):
        t.put(f"agent/maintenance?{query}")
        t.get("health/service/resting?passing", "health/node/quorate", "agent/checks")


@case
def external_nodes(t: Transcript) -> None:
    def read() -> None:
        t.get("catalog/nodes", "catalog/services", "catalog/service/sql", "health/service/sql", "health/service/sql?passing")
        t.get("catalog/node/a", "catalog/node-services/a", "health/node/a", "health/checks/sql", "health/state/any")
        t.get(*(f"{path}?node-meta=rack:1" for path in ("catalog/nodes", "catalog/services", "health/service/sql")))
        t.get("agent/services", "agent/checks")

    a = {"Node": "a", "Address": "127.0.0.8", "NodeMeta": {"rack": "1"}}
    b = {"Node": "B", "ID": UNKNOWN_SESSION, "Address": "db.example", "TaggedAddresses": {"wan": "127.0.0.9"}}
    check = {"Name": "port", "ServiceID": "sql", "Definition": {"TCP": "127.0.0.1:1", "Interval": "10s"}}
    body: object
    for body in (
        a,
        {**a, "Service": {"Service": "sql", "Port": 1}, "Check": check},
        {**b, "Service": {"Service": "sql", "Port": 2, "Tags": ["old"]}},
        {"Node": "a", "SkipNodeUpdate": True, "Checks": [{**check, "Status": "passing", "Output": "open"}]},
        {**a, "Check": {"Name": "power", "Status": "warning"}},
    ):
        t.put("catalog/register", body)
        read()
    for body in ({}, {"Node": "c"}, {**a, "ID": "x"}, {**a, "Service": {"ID": "x"}}, {**a, "Check": {**check, "ServiceID": "x"}}):
        t.put("catalog/register", body)
    for node in ("a", "nobody"):
        t.session({"Node": node})
    t.put(f"kv/external?acquire={t.session({'Node': 'B', 'Checks': [], **NO_DELAY})}")
    t.get("session/node/B", "session/node/a")
    with t.blocked("kv/external"):
        t.put("catalog/deregister", {"Node": "B"})
    for fields in ({"CheckID": "power"}, {"CheckID": "none"}, {"ServiceID": "sql"}, {"ServiceID": "none"}, {}, {}):
        t.put("catalog/deregister", {"Node": "a", **fields})
        read()


def register_shops(t: Transcript) -> None:
    t.register("shop", "shop-a", Tags=["v1", "x"], Meta={"k": "value", "a-b": "c"}, Check=TTL | {"Status": "warning"})
    t.register("shop", "shop-b", Tags=["v2"], Port=2, Check=PASSING)
    t.register("shop", "shop-c", Tags=["v2"], Port=3, Meta={"k": "other"}, Check=TTL)


@case
def filters(t: Transcript) -> None:
    register_shops(t)
    for text in (
        *("Service.Meta.k != value", 'Service.Meta.k == ""', 'Service.Meta["a-b"] == c', "k in Service.Meta"),
        *("alu in Service.Meta.k", "Service.Meta.k not matches `^v.+e$`", "Service.Meta is empty", "Checks is not empty"),
        *("Checks.Status != passing", "not Checks.Status == warning", "v1 not in Checks.ServiceTags", "V1 in Service.Tags"),
        *('Service.Port == "1" or Service.Port == 2 and Service.Tags contains v2', "not (x in Service.Tags or Service.Port==3)"),
        *('Service.Kind == "" and Service.Connect.Native == false', "Service.TaggedAddresses.lan_ipv4.Port != 1"),
        *("Service.Tags == v1", "Service.Port == x", "service.ID == a", "Service.ID == 'a'", "(Node.Node == a", "true"),
    ):
        t.get(f"health/service/shop?filter={quote(text)}")
    for text, paths in {
        "v2 in Tags": "agent/services catalog/node/quorate catalog/node-services/quorate",
        "Port == 9": "agent/services catalog/node-services/quorate",
        "v2 in ServiceTags": "agent/checks catalog/service/shop health/checks/shop health/node/quorate health/state/any",
        "Node != quorate": "catalog/nodes",
    }.items():
        t.get(*(f"{path}?filter={quote(text)}" for path in paths.split()))
    with t.blocked("health/checks/shop?filter=Status==passing"):
        t.put("agent/check/pass/service:shop-c")


@case
def health_at_the_agent(t: Transcript) -> None:
    register_shops(t)
    for change in (
        *("check/warn/service:shop-a", "check/pass/service:shop-c", "check/pass/service:shop-a"),
        *(f"{it}?enable={is_on}" for it in ("service/maintenance/shop-b", "maintenance") for is_on in ("true", "false")),
    ):
        t.put(f"agent/{change}")
        t.get(*(f"agent/health/service/{it}" for it in ("id/shop-a", "id/shop-b?format=text", "name/shop")))
    t.call("GET", "agent/health/service/name/shop", headers={"Accept": "text/plain"})
    t.get("agent/health/service/id/none", "agent/health/service/name/none", "agent/health/service/id/")


@case
def prepared_queries(t: Transcript) -> None:
    register_shops(t)
    shop = {"Service": "shop"}
    path = "query/" + t.call("POST", "query", {"Name": "Shops", "Service": shop}).json()["ID"]
    t.get("query", path, f"{path}/execute", "query/shops/explain", "query/shop/execute", "query/shops-2/execute")
    fields: Any
    for fields in (
        *({"OnlyPassing": True}, {"Tags": ["!V1"]}, {"Tags": ["v1", "x"], "Near": "_agent"}, {"NodeMeta": {"rack": "1"}}),
        *({"ServiceMeta": {"k": "value"}}, {"IgnoreCheckIDs": ["service:shop-c"]}, {"Failover": {"NearestN": 2}}),
    ):
        t.put(path, {"Name": "shops", "Service": shop | fields, "DNS": {"TTL": "10s"}})
        t.get(path, "query/shops/execute")
    for fields in (
        *({"Name": "SHOPS"}, {"Name": ""}, {"Service": {}}, {"Session": UNKNOWN_SESSION}, {"DNS": {"TTL": "soon"}}),
        *({"Template": {"Type": "other"}}, {"Template": {"Type": "name_prefix_match", "Regexp": "("}}, {"Colour": "blue"}),
    ):
        t.call("POST", "query", {"Name": "bad", "Service": shop} | fields)
    with t.blocked("query"):
        t.delete(path)
    t.delete(path)
    t.put(path, {"Name": "gone", "Service": shop})
    t.get(path)


@case
def templates_of_queries(t: Transcript) -> None:
    register_shops(t)
    session = t.session()
    template = {"Type": "name_prefix_match", "Regexp": "^geo-([a-z]+)-?(.*)$", "RemoveEmptyTags": True}
    for name, service in (("", "${name.full}"), ("geo-", "${match(1)}"), ("geo-x", "${name.suffix}"), ("bad", "${colour}")):
        body = {"Name": name, "Session": session, "Template": template, "Service": {"Service": service, "Tags": ["${match(2)}"]}}
        t.call("POST", "query", body)
    t.get(*(f"query/{name}/execute" for name in ("shop", "geo-shop", "geo-shop-v1", "geo-xshop", "geo-1")))
    t.get("query/geo-shop-v1/explain")
    t.put(f"session/destroy/{session}")
    t.get("query", "query/shop/execute")


@case
def blocking_queries(t: Transcript) -> None:
    for path in ("kv/block/a", "kv/block?recurse", "kv/block?keys", "kv/block/a?stale", "kv/block/a?consistent"):
        with t.blocked(path):
            t.put("kv/block/a", b"value")
        with t.blocked(path):
            t.delete("kv/block/a")
    for path in ("catalog/services", "catalog/service/block", "health/service/block", "health/checks/block", "health/state/any"):
        with t.blocked(path):
            t.register("block", "block", Check=TTL if "checks" in path or "state" in path else None)
        with t.blocked(path):
            t.put("agent/service/deregister/block")
    t.register("block", "block", Check=TTL)
    for path in ("health/service/block?passing", "health/state/passing"):
        for call in ("pass", "fail"):
            with t.blocked(path):
                t.put(f"agent/check/{call}/service:block")
    with t.blocked("session/list"):
        session = t.session()
    with t.blocked(f"session/info/{session}"):
        t.put(f"session/destroy/{session}")


@case
def options_of_reads(t: Transcript) -> None:
    t.put("kv/read", b"value")
    index = t.get("kv/read").consul_index
    for query in (f"index={index}&wait=20ms", f"index={index + 10**9}&wait=0.02s", "index=0", "index=1", "index=", "wait=10m"):
        t.get(f"kv/read?{query}")
    t.get("kv/read?colour=blue", "kv/read?filter=ignored")
    t.get("kv/read?index=soon", "kv/read?index=-1", "kv/read?wait=long", "kv/read?wait=5", "kv/read?stale&consistent")
    t.call("GET", "kv/read", headers={"X-Consul-Token": ""})
    t.call("GET", "kv/read", headers={"X-Consul-Token": "ignored while there are no users"})


@case
def wrong_methods(t: Transcript) -> None:
    for path in ("kv/a", "txn", "session/create", "agent/service/register", "catalog/services", "health/service/a"):
        t.call("POST", path, b"{}")
    t.get("txn", "session/create", "agent/service/deregister/a", "agent/check/pass/a")
    t.put("catalog/services")


@case
def an_expired_check(t: Transcript) -> None:
    t.register("brief", "brief", Check={"TTL": "1s", "Status": "passing"})
    t.await_reply("health/checks/brief", lambda reply: reply.json()[0]["Status"] == "critical")
    t.get("health/service/brief?passing", "catalog/service/brief")


@case
def a_lock_delay_ends(t: Transcript) -> None:
    first, second = t.session({"LockDelay": "1s"}), t.session()
    t.put(f"kv/delay?acquire={first}")
    t.put(f"session/destroy/{first}")
    t.await_reply("kv/delay", lambda _: t.agent.put(f"kv/delay?acquire={second}"))


@case
def probes(t: Transcript) -> None:
    """Each system probes its own port."""
    for kind, target in (("HTTP", f"http://{t.agent.address}/v1/status/peers"), ("TCP", t.agent.address)):
        # Otherwise a quick first probe can pass before Consul has put the check into its catalog.
        t.register(kind, kind, Check={kind: target, "Interval": "12h", "Timeout": "1m"})
        t.register(kind, kind, Check={kind: target, "Interval": "1s", "Timeout": "1m"})
        t.put(f"agent/check/pass/service:{kind}")
    for kind in ("HTTP", "TCP"):
        t.await_reply(f"health/checks/{kind}", lambda reply: reply.json()[0]["Status"] == "passing")
    t.register("GRPC", "GRPC", Check={"GRPC": f"{t.agent.address}/none", "Interval": "12h", "Status": "critical"})
    t.get("agent/checks?filter=Type==grpc")
    for check in ({"TCP": t.agent.address}, {"TCP": t.agent.address, "Interval": "1s", **TTL}):
        t.register("bad", "bad", Check=check)


def an_expired_session(t: Transcript) -> None:
    """Consul's shortest TTL is 10 s, and it waits twice as long."""
    kept, deleted = t.session({"TTL": "10s"}), t.session({"TTL": "10s", "Behavior": "delete"})
    t.put(f"kv/expired/kept?acquire={kept}", b"value")
    t.put(f"kv/expired/deleted?acquire={deleted}", b"value")
    t.await_reply("session/list", lambda reply: not reply.json())
    t.put(f"session/renew/{kept}")
    t.get("kv/expired/kept", "kv/expired/deleted")


def random_operations(t: Transcript, seed: int, steps: int) -> None:
    """Writes of all kinds on a few names, each followed by a read. The same seed gives the same requests."""
    draw = random.Random(seed)
    keys, services = ["r/a", "r/b", "r/b/c", "r/d"], ["red", "green"]
    sessions = [t.session(NO_DELAY)]

    def index_of(key: str) -> int:
        return draw.choice([0, 1, t.modify_index(key), t.modify_index(key)])

    def random_operation() -> dict[str, Any]:
        key = draw.choice(keys)
        verbs = "set set set cas lock unlock get get-tree delete delete-tree delete-cas"
        verbs += " check-index check-session check-not-exists"
        verb, value = draw.choice(verbs.split()), draw.randbytes(4)
        return operation(verb, key, value, Index=index_of(key), Session=draw.choice(sessions[-3:]))

    for _ in range(steps):
        key, session, value = draw.choice(keys), draw.choice(sessions[-3:]), draw.randbytes(4)
        service = draw.choice(services)
        instance, tags = f"{service}-{draw.randrange(3)}", draw.sample(["v1", "v2"], draw.randrange(3))
        match draw.randrange(13):
            case 0 | 1 | 2 | 3:
                option = draw.choice(["flags=0", "flags=9", f"cas={index_of(key)}", f"acquire={session}", f"release={session}"])
                t.put(f"kv/{key}?{option}", value)
            case 4:
                t.delete(f"kv/{key}?{draw.choice(['', 'recurse', f'cas={index_of(key)}'])}")
            case 5 | 6:
                # Deletions come last. A key that is set after one has another CreateIndex than in Consul from then on.
                operations = [random_operation() for _ in range(draw.randint(1, 3))]
                t.put("txn", sorted(operations, key=lambda it: "delete" in it["KV"]["Verb"]))
            case 7:
                sessions.append(t.session(NO_DELAY | {"Behavior": draw.choice(["release", "delete"])}))
                t.put(f"session/destroy/{session}")
            case 8 | 9:
                t.register(service, instance, Tags=tags, Check=draw.choice([TTL, PASSING]))
            case 10:
                t.put(f"agent/check/{draw.choice(['pass', 'warn', 'fail'])}/service:{instance}")
            case 11:
                t.put(f"agent/service/maintenance/{instance}?enable={draw.choice(['true', 'false'])}")
            case 12:
                t.put(f"agent/service/deregister/{instance}")
        if t.exchanges[-1].request.startswith("PUT agent"):
            t.get(f"health/service/{service}", draw.choice(["catalog/services", f"health/service/{service}?passing&tag=v1"]))
        else:
            t.get("kv/r?recurse", draw.choice([f"kv/{key}", "kv/r/?keys&separator=/", "session/list"]))
