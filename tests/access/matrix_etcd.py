"""The rows of the gRPC methods. Each is also sent to its paths in the JSON gateway, by POST and by WebSocket."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from matrix_node import CANARY_LEASE, EMPTY_LEASE, GuardedNode
from matrix_rules import ANYONE, LIMITED, NOT_HERE, OWNER, REDIS_OWNER, USERS, Answer, Row, Rule, differences, found
from matrix_transports import PROTOS, grpc, post, protobuf, websocket

KEY, ALL_KEYS = {"key": b"canary"}, {"key": b"\0", "range_end": b"\0"}
LEADER = {"leader": {"name": b"canary", "key": b"canary", "rev": 2, "lease": CANARY_LEASE}}
# A method may have further rows, with a remark behind its name. No request has a peer URL, so none makes the node dial.
METHODS: dict[str, tuple[Rule, dict[str, Any]]] = {
    "KV.Range": (OWNER, ALL_KEYS),
    "KV.Range of its own key": (USERS, {"key": b"own"}),
    "KV.Range from the node's copy": (OWNER, KEY | {"serializable": True}),
    "KV.Range of the registry": (OWNER, {"key": b"/quorate/", "range_end": b"/quorate0"}),
    "KV.RangeStream": (OWNER, ALL_KEYS),
    "KV.Put": (OWNER, KEY | {"prev_kv": True}),
    "KV.Put with another's lease": (OWNER, {"key": b"own", "lease": CANARY_LEASE}),
    "KV.DeleteRange": (OWNER, KEY),
    "KV.Txn": (OWNER, {"success": [{"request_txn": {"success": [{"request_range": KEY}]}}]}),
    "KV.Txn that only compares": (OWNER, {"compare": [KEY]}),
    "KV.Compact": (OWNER, {"revision": 1}),
    "Watch.Watch": (OWNER, {"create_request": ALL_KEYS}),
    "Lease.LeaseGrant": (USERS, {"TTL": 86_400}),
    "Lease.LeaseKeepAlive": (OWNER, {"ID": CANARY_LEASE}),
    "Lease.LeaseTimeToLive": (OWNER, {"ID": CANARY_LEASE, "keys": True}),
    "Lease.LeaseLeases": (OWNER, {}),
    "Lease.LeaseRevoke": (OWNER, {"ID": CANARY_LEASE}),
    "Lock.Lock": (OWNER, {"name": b"canary/lock", "lease": EMPTY_LEASE}),
    "Lock.Unlock": (OWNER, KEY),
    "Election.Campaign": (OWNER, {"name": b"canary/election", "lease": EMPTY_LEASE}),
    "Election.Leader": (OWNER, {"name": b"canary/leader"}),
    "Election.Observe": (OWNER, {"name": b"canary/leader"}),
    "Election.Proclaim": (OWNER, LEADER),
    "Election.Resign": (OWNER, LEADER),
    "Cluster.MemberList": (USERS, {}),
    **{f"Cluster.Member{it}": (REDIS_OWNER, {}) for it in ("Add", "Remove", "Update", "Promote")},
    "Auth.AuthEnable": (REDIS_OWNER, {}),
    "Auth.AuthDisable": (OWNER, {}),
    "Auth.AuthStatus": (ANYONE, {}),
    "Auth.Authenticate": (OWNER, {"name": "canary", "password": "wrong"}),
    "Auth.UserAdd": (REDIS_OWNER, {"name": "new", "password": "new"}),
    "Auth.UserChangePassword": (REDIS_OWNER, {"name": "canary", "password": "new"}),
    "Auth.UserGrantRole": (REDIS_OWNER, {"user": LIMITED, "role": "root"}),
    "Auth.UserGet": (OWNER, {"name": "canary"}),
    "Auth.UserList": (OWNER, {}),
    "Auth.UserRevokeRole": (OWNER, {"name": "canary", "role": "canary"}),
    "Auth.UserDelete": (OWNER, {"name": "canary"}),
    "Auth.RoleAdd": (OWNER, {"name": "new"}),
    "Auth.RoleGet": (OWNER, {"role": "canary"}),
    "Auth.RoleList": (OWNER, {}),
    "Auth.RoleGrantPermission": (OWNER, {"name": "canary", "perm": KEY}),
    "Auth.RoleRevokePermission": (OWNER, {"role": "canary"} | KEY),
    "Auth.RoleDelete": (OWNER, {"role": "canary"}),
    "Maintenance.Status": (USERS, {}),
    "Maintenance.Alarm": (USERS, {}),
    "Maintenance.Alarm to raise": (REDIS_OWNER, {"action": 1, "alarm": 1}),
    "Maintenance.Alarm to disarm": (REDIS_OWNER, {"action": 2, "alarm": 1}),
    **{f"Maintenance.{it}": (OWNER, {}) for it in ("Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade")},
    "Backup.Save": (REDIS_OWNER, {}),
    "Backup.Save to salvage": (REDIS_OWNER, {"salvage": True}),
    "Health.Check": (ANYONE, {}),
    "Health.Watch": (ANYONE, {}),
    **{f"Shards.{it}": (USERS, {}) for it in ("List", "Placement", "Ranges", "Topology", "Openings", "Health", "Version")},
    **{f"Shards.{it}": (REDIS_OWNER, {}) for it in ("Create", "Split", "Move", "SetReplicas", "AddDataNode", "GiveUpMember")},
    "Shards.FinalizeUpgrade": (REDIS_OWNER, {}),
    "Shards.Behaviours": (USERS, {}),
    "Shards.AdoptBehaviours": (REDIS_OWNER, {"all": True}),
    "Shards.RotateTokenKey": (REDIS_OWNER, {}),
    "Shards.RevokeCertificates": (REDIS_OWNER, {"certificates": [{"serial": "01"}]}),
    "Shards.RevokedCertificates": (OWNER, {}),
    "Shards.ReleaseTime": (REDIS_OWNER, {}),
    "Shards.Purge": (REDIS_OWNER, {}),
    "Shards.Version for doctor": (USERS, {"wants_checkup": True, "wants_bundle_part": True}),
    "Shards.Partitions": (USERS, {}),
    "Shards.Services": (USERS, {}),
    "Shards.SplitRange": (OWNER, {"id": 999}),
    "Shards.Configure": (REDIS_OWNER, {"split_bytes": 1 << 40}),
    "Shards.Recover": (REDIS_OWNER, {"all": True}),
    "Shards.Feeds": (USERS, {}),
    "Shards.CreateFeed": (REDIS_OWNER, {"topic": "own-feed", "keyspace": "redis", "prefix": b"canary"}),
    "Shards.CreateFeed of etcd keys": (OWNER, {"topic": "own-feed", "keyspace": "etcd", "prefix": b"canary"}),
    "Shards.RestartFeed": (REDIS_OWNER, {"topic": "canary", "keyspace": "redis", "prefix": b"canary"}),
    "Shards.DeleteFeed": (REDIS_OWNER, {"topic": "canary"}),
    "Shards.Archive": (USERS, {}),
    "Shards.SetArchive": (REDIS_OWNER, {"stop": True}),
    "Shards.Quotas": (OWNER, {}),
    "Shards.Connections": (REDIS_OWNER, {"user": "canary"}),
    "Shards.SetQuota": (REDIS_OWNER, {"user": "canary", "requests_per_second": 1}),
    "Shards.ChangeUser": (REDIS_OWNER, {"user": "canary", "action": 3}),
    "Shards.DescribeUser": (REDIS_OWNER, {"user": "canary"}),
    "Shards.CheckUser": (REDIS_OWNER, {"user": "canary", "kind": "redis", "words": ["GET", "canary"]}),
    "Shards.ChangeRole": (REDIS_OWNER, {"role": "canary", "action": 1, "grants": [{"kind": "redis", "name": "*"}]}),
    "Shards.DescribeRole": (REDIS_OWNER, {"role": "canary"}),
    "Shards.ApplyAccess": (REDIS_OWNER, {}),
    "Shards.ExportAccess": (REDIS_OWNER, {}),
}


def declared_methods() -> dict[str, tuple[str, str]]:
    """The gRPC path and the request's type of each method."""
    return {
        f"{service}.{method}": (f"/{package}.{service}/{method}", message)
        for package, text in found(PROTOS, r"(?s)\npackage ([\w.]+);(.*)")
        for service, body in re.findall(r"(?s)\nservice (\w+) \{(.*?)\n\}", text)
        for method, message in re.findall(r"rpc (\w+)\((?:stream )?([\w.]+)\)", body)
    }


def gateway_paths() -> dict[str, str]:
    """The method at each path of the gateway."""
    services = found("crates/etcd/api/src/method.rs", r'\.(\w+)" \{([^}]*)\}')
    names = {it: f"{service}.{name}" for service, body in services for it, name in re.findall(r'(\w+) = "(\w+)"', body)}
    paths = {path: names[it] for path, it in found("crates/etcd/api/src/gateway.rs", r'\("([\w/-]+)", Method::(\w+)\),')}
    commands = found("crates/cluster/admin/src/command.rs", r'Command::(\w+) => "([\w/-]+)",')
    names = {it: f"Shards.{name}" for it, name in commands if "/" not in name}
    return paths | {path: names[it] for it, path in commands if "/" in path}


def rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def send(transport: Callable[..., Answer], port: str, path: str, body: object, caller: str) -> Answer:
        return transport(node.ports[port], path, body, node.headers(caller))

    declared, paths = declared_methods(), gateway_paths()
    faults += differences("the method", [*declared, *paths.values()], (name.split()[0] for name in METHODS))
    for name, (rule, body) in METHODS.items():
        method = name.split()[0]
        path, message = declared[method]
        yield Row(f"gRPC {name}", rule, partial(send, grpc, "client", path, protobuf(message, body)))
        for path in (it for it in paths if paths[it] == method):
            yield Row(f"POST {path} ({name})", rule, partial(send, post, "client", f"/v3/{path}", body))
            yield Row(f"WebSocket {path} ({name})", rule, partial(send, websocket, "client", f"/v3beta/{path}", body))
            yield Row(f"metrics port: {path}", NOT_HERE, partial(send, post, "metrics", f"/v3/{path}", None))
