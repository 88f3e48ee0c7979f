"""The rows of the other HTTP routes: Consul's API, the console, probes and metrics."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from itertools import product

from documented_calls import PLACEHOLDER, calls
from kafka_connection import SECRET
from matrix_node import GuardedNode
from matrix_rules import (
    ANYONE,
    FAILED,
    NOBODY,
    NOT_HERE,
    OWNER,
    REDIS_OWNER,
    REDIS_USERS,
    SERVED,
    USERS,
    Answer,
    Row,
    Rule,
    differences,
    found,
)
from matrix_transports import classify, post, request

# The types that take HTTP requests. Another one has routes that no list here finds. `test_agent.py` covers `HostAgent`.
# While root hangs, `Refuser` gives every caller the same refusal. tests/operations/test_lone_node.py has that case.
# StandbyPort has no node behind it, and refuses all but `/livez`.
# `DoubledPrefix` has no access to the node, and only redirects. tests/services/test_doubled_slashes.py covers it.
ROUTERS = ("Console", "DoubledPrefix", "Endpoints", "EtcdService", "HostAgent", "Refuser", "Service", "StandbyPort")
ENDPOINTS = ("health", "livez", "readyz", "version", "metrics")
ANONYMOUS_TOKEN = "00000000-0000-0000-0000-000000000002"
CONSUL = {
    ANYONE: "GET status/leader, GET status/peers",
    # The lists are filtered.
    USERS: """GET agent/rights, GET agent/self, GET agent/members, GET agent/services, GET agent/checks, GET catalog/services,
        GET catalog/service/NAME, GET catalog/nodes, GET catalog/node/NODE, GET catalog/datacenters, GET health/service/NAME,
        GET health/checks/NAME, GET health/node/NODE, GET health/state/STATE, GET kv/?recurse, GET kv/?keys, PUT kv/own,
        GET kv//?recurse,
        GET catalog/node-services/NODE, GET query, GET query/ID, GET query/NAME/execute, GET query/NAME/explain""",
    OWNER: """GET agent/health/service/id/ID, GET agent/health/service/name/NAME, POST query, PUT query/ID, DELETE query/ID,
        GET agent/service/ID, PUT agent/check/update/ID, PUT agent/check/pass/ID, PUT agent/check/warn/ID,
        PUT agent/check/fail/ID, PUT agent/check/register, PUT agent/check/deregister/ID, PUT agent/service/register,
        PUT agent/service/maintenance/ID?enable=true, PUT agent/service/deregister/ID, GET kv/KEY, GET kv/KEY?raw&stale,
        GET kv//KEY?raw,
        PUT kv/KEY, PUT txn, DELETE kv/KEY, DELETE kv/?recurse, GET session/info/SESSION, GET session/list,
        GET session/node/NODE, PUT session/create, PUT session/renew/SESSION, PUT session/destroy/SESSION,
        PUT agent/dns, PUT agent/heartbeat, PUT agent/maintenance?enable=false, PUT catalog/register, PUT catalog/deregister,
        PUT agent/force-leave/NODE""",
    # These are refused before `auth enable` too.
    REDIS_OWNER: """PUT acl/bootstrap, PUT acl/policy, GET acl/policies, GET acl/policy/name/NAME, GET acl/policy/ID,
        PUT acl/policy/ID, DELETE acl/policy/ID, PUT acl/token, PUT acl/token/ID/clone, GET acl/token/ID, PUT acl/token/ID,
        DELETE acl/token/ID, GET acl/tokens, GET acl/token/self,
        PUT acl/role, GET acl/roles, GET acl/role/name/NAME, GET acl/role/ID, PUT acl/role/ID, DELETE acl/role/ID""",
}
CONSUL_BODIES = {
    "PUT agent/heartbeat": {"Node": "new", "ID": ANONYMOUS_TOKEN, "Address": "127.0.0.1", "TTL": "1h"},
    "PUT catalog/register": {"Node": "quorate", "SkipNodeUpdate": True, "Service": {"Service": "other", "ID": "canary"}},
    "PUT catalog/deregister": {"Node": "new"},
    "PUT agent/service/register": {"Name": "own", "ID": "canary"},
    "PUT agent/check/register": {"Name": "new", "ServiceID": "canary", "TTL": "1h"},
    "PUT agent/check/update/ID": {"Status": "critical"},
    "PUT txn": [{"KV": {"Verb": "get", "Key": "canary"}}],
    **{call: {"Name": "new", "Service": {"Service": "canary"}} for call in ("POST query", "PUT query/ID")},
    "PUT acl/policy": {"Name": "new"},
    "PUT acl/policy/ID": {"Name": "new"},
    "PUT acl/role": {"Name": "new"},
    "PUT acl/role/ID": {"Name": "new"},
}
CONSOLE: dict[str, tuple[Rule, dict[str, object]]] = {
    "login": (OWNER, {"name": "canary", "password": "wrong"}),
    "report": (USERS, {}),
    "history": (USERS, {"seconds": 60}),
    "etcd/keys": (OWNER, {"key": b"\0", "range_end": b"\0"}),
    "redis/read": (REDIS_OWNER, {"commands": [[b"GETRANGE", b"canary", b"0", b"99"]]}),
    "redis/read of its own key": (REDIS_USERS, {"commands": [[b"TYPE", b"own"]]}),
    "kafka/topics": (USERS, {}),
    "kafka/groups": (USERS, {}),
    "kafka/offsets": (USERS, {"topics": ["canary"]}),
    "kafka/sizes": (OWNER, {"topics": ["canary"]}),
    "kafka/configs": (OWNER, {"name": "canary"}),
    "kafka/members": (OWNER, {"name": "canary"}),
    "kafka/records": (REDIS_OWNER, {"name": "canary"}),
    "kafka/records of its own topic": (USERS, {"name": "own"}),
    "services/list": (USERS, {}),
    "services/list of hosts": (USERS, {"hosts": True}),
    "samples": (OWNER, {}),
    "redis/samples": (REDIS_OWNER, {"commands": []}),
}


def consul_rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def filled(path: str) -> str:
        names = {"NODE": "quorate", "STATE": "any", "SESSION": node.session, "ID": ANONYMOUS_TOKEN if "acl/" in path else "canary"}
        return PLACEHOLDER.sub(lambda it: names.get(it[0], "canary"), path)

    def send(port: str, call: str, caller: str) -> Answer:
        method, path = filled(call).split()
        body = CONSUL_BODIES.get(call, {}) if method in ("PUT", "POST") and port == "client" else None
        token = {} if caller == NOBODY else {"X-Consul-Token": f"{caller}:{SECRET}"}
        return classify(*request(node.ports[port], method, f"/v1/{path}", body, token))

    table = {call.strip(): rule for rule, text in CONSUL.items() for call in text.split(",")}
    documented = {*map(" ".join, calls("Calls")), *found("docs/services/access.md", r"`([A-Z]+ acl/[^`]+)`")}
    faults += [f"Consul's {it} has no row" for it in documented - {call.partition("?")[0] for call in table}]
    segments = [set(re.split("[ /?]", filled(call))) for call in table]
    faults += [f"Consul's route {it} has no row" for it in decoded_routes() if not any(it <= row for row in segments)]
    for call, rule in table.items():
        yield Row(f"Consul {call}", rule, partial(send, "client", call))
        yield Row(f"metrics port: {call}", NOT_HERE, partial(send, "metrics", call))


def decoded_routes() -> Iterator[set[str]]:
    """The fixed segments of each path that Consul's decoders match, documented or not."""
    functions = found("crates/services/consul/src/**/*.rs", r"(?ms)^[\w() ]*fn \w+\(.*?^\}")
    routers = "".join(it for it in functions if re.search(r"-> Result<(Option<)?Call>?,", it))
    for arm in re.findall(r'(?m)^ {8}(\(?".*?)(?: if .*)? =>', routers):
        for pattern in arm.split(") | ("):
            yield from map(set, product(*filter(None, (re.findall(r'"([\w-]+)"', part) for part in pattern.split(",")))))


def console_rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def send(port: str, call: str, body: dict[str, object], caller: str) -> Answer:
        login = {"login": [caller, SECRET]} if call.startswith("redis/") and caller != NOBODY else {}
        return post(node.ports[port], f"/console/api/{call}", body | login if port == "client" else None, node.headers(caller))

    named = r'(?:(?<== ")|(?<=== Some\(")|(?<=  ")(?=\w+" =>))\w+'
    known = found("crates/cluster/admin-service/src/console/calls.rs", named + '(?=")')
    for view, body in found("crates/*/*/src/**/*.rs", r'(?s)impl DataView for .*?"(\w+)"(.*?)\n\}'):
        known += [f"{view}/{call}" for call in re.findall(named + '(?=")', body)]
    faults += differences("the console's call", known, (name.split()[0] for name in CONSOLE))
    for name, (rule, body) in CONSOLE.items():
        yield Row(f"console {name}", rule, partial(send, "client", name.split()[0], body))
        yield Row(f"metrics port: console {name}", NOT_HERE, partial(send, "metrics", name.split()[0], body))
    # The console's router also takes the calls of keyspaces. They have the guard of `Shards.Create`.
    path = "/keyspaces/counters/read"
    yield Row(f"POST {path}", REDIS_OWNER, lambda caller: post(node.ports["client"], path, {}, node.headers(caller)))
    yield Row(f"metrics port: {path}", NOT_HERE, lambda caller: post(node.ports["metrics"], path, None, node.headers(caller)))


def endpoint_rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def send(port: str, path: str, caller: str) -> Answer:
        status, data = request(node.ports[port], "GET", path, None, node.headers(caller))
        # A probe that fails has been served too.
        return Answer(SERVED if status in (200, 503) else FAILED, data)

    faults += differences("the router", found("crates/*/*/src/**/*.rs", r"\nimpl Http(?:Route|Api) for (\w+)"), ROUTERS)
    arms = found("crates/cluster/admin/src/endpoints.rs", r'\n +\((".*"), \S+\).* =>')
    faults += differences("the endpoint", re.findall(r"[\w-]+", " ".join(arms)), ENDPOINTS)
    checks = found("crates/cluster/admin/src/probes.rs", r'Check::\w+ => "(\w+)"')
    checks += found("crates/*/api/src/**/*.rs", r'KeyspaceProbe \{\s+name: "(\w+)"')
    files = found("crates/cluster/admin/src/console/files.rs", r'\("(/[\w./]*)",')
    paths = [*(f"/{it}?verbose" for it in ENDPOINTS), *(f"/readyz/{it}" for it in checks), *files]
    for port, path in product(("client", "metrics"), paths):
        yield Row(f"{port} port: {path}", ANYONE, partial(send, port, path))
