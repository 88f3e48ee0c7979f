"""A node with all ports, the callers of the access matrix, and *canaries*: data that no caller may read or change.

The requests of the matrix aim at the name "canary". Its values hold a marker. So do the names of further resources, which only a
list could reveal.
"""

from __future__ import annotations

import json
import os
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from clusters import Cluster, http, node_ports
from kafka_connection import SECRET, Connection, error_codes
from matrix_rules import DELETED, LIMITED, NOBODY
from nodes import KAFKA_PORT_OFFSET, ask
from oracle_access import EVERY_ACL
from registries import Agent
from restoring import at, b64, run
from wire import Error

PASSWORD, AUTH = "password", "auth"
PORT_OFFSETS = {"client": 0, "peer": 1, "redis": 2, "redis-cluster": 3, "kafka": KAFKA_PORT_OFFSET, "metrics": 7, "dns": 8}
# A Redis password guards only the data with the first marker.
REDIS_MARKER, MARKER = "hidden-in-redis", "hidden-by-users"
CANARY_LEASE, EMPTY_LEASE = 7, 8
COMMITS = "__consumer_offsets"
KINDS = ("etcd", "redis", "channel", "topic", "group", "transactional-id", "service", "consul-key")


class GuardedNode:
    def __init__(
        self, cluster: Cluster, guards: Sequence[str], variables: Callable[[int], dict[str, str]] = lambda _: {}, by_role: bool = False
    ) -> None:
        """`guards` are PASSWORD and AUTH, in the order in which the operator sets them.

        `variables` gets the first port. `by_role` puts the grants into a role.
        """
        self.by_role = by_role
        self.cluster, self.guards, self.has_users = cluster, guards, False
        self.tokens: dict[str, str] = {}
        [port] = node_ports(1)
        self.ports = {name: port + offset for name, offset in PORT_OFFSETS.items()}
        flags = f"--redis --redis-shards=1 --consul --kafka --kafka-port-offset={KAFKA_PORT_OFFSET} --bcrypt-cost=4"
        flags += f" --listen-metrics-urls=http://127.0.0.1:{self.ports['metrics']} --listen-dns=127.0.0.1:{self.ports['dns']}"
        [self.node] = cluster.launch([port], [*flags.split(), "--auth-token-ttl=86400"], lambda _: variables(port))
        cluster.until("Redis is served", lambda: ask(self.node, "DBSIZE") == 0)
        cluster.until("the registry is served", lambda: http(self.node, "/v1/catalog/services")[0] == 200)
        self.operator = cluster.connect()
        self.add_keys()
        self.add_topics()
        self.add_services()
        self.add_users()
        for guard in guards:
            self.set_guard(guard)

    def add_keys(self) -> None:
        for lease in CANARY_LEASE, EMPTY_LEASE:
            self.etcd("lease/grant", ID=lease, TTL=86_400)
        for key, lease in {"canary": 0, "canary/leader/1": 0, f"canary/{MARKER}": CANARY_LEASE}.items():
            self.etcd("kv/put", key=b64(key), value=b64(MARKER), lease=lease)
        self.redis("MSET", "canary", REDIS_MARKER, REDIS_MARKER, "1")
        # A load has a time limit, which a busy host can exceed.
        code = f"#!lua name=canary\nredis.register_function('f', function() end) -- {REDIS_MARKER}"
        self.cluster.until("the library is loaded", lambda: self.operator.ask("FUNCTION", "LOAD", "REPLACE", code) == b"canary")

    def add_topics(self) -> None:
        """The topic "canary" has a feed of the Redis key, so both guards cover it."""
        with closing(Connection(self.node.kafka_port)) as broker:
            self.cluster.until("the broker is known", lambda: broker.ask("Metadata", 4)["Brokers"])
            for topic in "canary", "own", MARKER:
                broker.create_topic(topic)
            self.cluster.until("there are coordinators", lambda: not error_codes(broker.ask("FindCoordinator", 0, Key="canary")))
            self.cluster.until("all of them answer", lambda: not error_codes(broker.ask("ListGroups", 0)))
            [commits] = broker.ask("Metadata", 12, Topics=[{"Name": COMMITS}])["Topics"]
            self.topic_ids = broker.topic_ids | {COMMITS: commits["TopicId"]}
            self.etcd("feeds/create", topic="canary", keyspace="redis", prefix=b64("canary"), has_contents=True)
            self.cluster.until("the feed has delivered", lambda: REDIS_MARKER in str(broker.fetch("canary", 0)))
            offsets = [{"Name": "own", "Partitions": [{"CommittedMetadata": MARKER}]}]

            def has_committed() -> bool:
                answers = [broker.ask("InitProducerId", 4, TransactionalId=MARKER, TransactionTimeoutMs=1000)]
                answers += [broker.ask("OffsetCommit", 8, GroupId=it, Topics=offsets) for it in ("canary", MARKER)]
                return not error_codes(answers)

            self.cluster.until("the groups have offsets", has_committed)

    def add_services(self) -> None:
        check = {"CheckID": "canary", "TTL": "24h", "Status": "passing", "Notes": MARKER}
        self.consul("PUT", "agent/service/register", {"Name": "canary", "Meta": {"note": MARKER}, "Check": check})
        self.consul("PUT", "agent/service/register", {"Name": MARKER})
        for key in "canary", MARKER:
            self.consul("PUT", f"kv/{key}", MARKER.encode())
        self.session = self.consul("PUT", "session/create", {"Name": MARKER})["ID"]

    def add_users(self) -> None:
        for user in "root", "canary", MARKER, LIMITED, DELETED:
            self.etcd("auth/user/add", name=user, password=SECRET)
        for role in "root", "canary":
            self.etcd("auth/role/add", name=role)
        self.etcd("auth/role/grant", name="canary", perm={"key": b64(MARKER)})
        for user, role in ("root", "root"), (DELETED, "root"), ("canary", "canary"):
            self.etcd("auth/user/grant", user=user, role=role)
        grants = "--topic=own-feed", *(f"--{kind}=own" for kind in KINDS)
        # The limited user must not gain the rights of a role that it does not have, whatever that role's name.
        for role in LIMITED, "own":
            self.etcd("auth/role/add", name=role)
        self.command("role", "grant", LIMITED, *(f"--{kind}=*" for kind in KINDS), f"--oidc-group={MARKER}")
        if self.by_role:
            self.command("role", "grant", "own", *grants)
            self.etcd("auth/user/grant", user=LIMITED, role="own")
        else:
            self.command("grant", LIMITED, *grants)
        self.redis("ACL", "SETUSER", "canary", "on", ">other", f"~{REDIS_MARKER}", "+get")
        if self.guards[0] == PASSWORD:
            # The cluster's passwords then open no Redis data.
            self.redis("ACL", "SETUSER", LIMITED, "on", f">{SECRET}")
            self.redis("ACL", "SETUSER", DELETED, "on", f">{SECRET}", "~*", "&*", "+@all")

    def set_guard(self, guard: str) -> None:
        if guard == PASSWORD:
            self.redis("CONFIG", "SET", "requirepass", SECRET)
        else:
            self.etcd("auth/enable")
            self.has_users = True
            for user in "root", LIMITED, DELETED:
                self.tokens[user] = self.etcd("auth/authenticate", name=user, password=SECRET)["token"]
        self.operator = self.cluster.connect()
        self.redis("AUTH", "default" if self.guards[0] == PASSWORD else "root", SECRET)

    def command(self, *words: str) -> None:
        run(self.cluster, *words, f"--user=root:{SECRET}", f"--redis-password={SECRET}", *at(self.node))

    def headers(self, caller: str) -> dict[str, str]:
        """All logins that a caller can show to the etcd API and the console."""
        if caller == NOBODY:
            return {}
        token = {"authorization": self.tokens[caller]} if caller in self.tokens else {}
        return token | {"quorate-redis-login-bin": b64(f"{'default' if caller == 'root' else caller} {SECRET}")}

    def etcd(self, path: str, **request: object) -> Any:
        status, body = http(self.node, f"/v3/{path}", json.dumps(request).encode(), self.headers("root"))
        assert status == 200, (path, body)
        return json.loads(body) | {"header": None}

    def redis(self, *words: str) -> Any:
        reply = self.operator.ask(*words)
        assert not isinstance(reply, Error), (words, reply)
        return reply

    def consul(self, method: str, path: str, body: object = None) -> Any:
        reply = Agent(self.node.port, f"root:{SECRET}").call(method, path, body)
        assert reply.status == 200, (path, reply)
        return json.loads(reply.body or "null")

    def canaries(self) -> dict[str, object]:
        """All guarded data and settings, as the operator reads them."""
        lines = ("GET canary", "PTTL canary", f"GET {REDIS_MARKER}", "ACL LIST", "FUNCTION LIST", "EVENTUAL.LIST")
        state = {line: self.redis(*line.split()) for line in lines}
        state |= {it: self.etcd(it) for it in ("cluster/member/list", "maintenance/alarm", "shards/placement", "quotas/list")}
        state["feeds"] = [it["id"] for it in self.etcd("feeds/list", topic="canary").get("feeds", [])]
        with closing(Connection(self.node.kafka_port, "root" if self.has_users else "default")) as broker:
            state["records"] = broker.fetch("canary", 0)["Records"]
            state["configs"] = broker.ask("DescribeConfigs", 4, Resources=[{"ResourceType": 2, "ResourceName": "canary"}])
            state["ACLs"] = broker.ask("DescribeAcls", 3, **EVERY_ACL)
            if self.has_users:
                state["offsets"] = broker.ask("OffsetFetch", 7, GroupId="canary", Topics=None)
                state["keys"] = self.etcd("kv/range", key=b64("canary"), range_end=b64("canarz"))
                state["users"] = self.etcd("auth/status")
                state |= {it: self.consul("GET", it) for it in ("kv/canary", "health/service/canary", "session/list")}
        return state

    def leaks(self, data: bytes) -> bool:
        """Whether an answer has a guarded marker, as it is or at any position in base64."""
        markers = [it.encode() for it in (REDIS_MARKER, MARKER)[: 1 + self.has_users]]
        return any(form in data for it in markers for form in (it, *(b64encode(it[start : start + 12]) for start in range(3))))

    def listening_ports(self) -> set[int]:
        process, files = Path(f"/proc/{self.node.process.pid}"), set()
        for file in (process / "fd").iterdir():
            with suppress(FileNotFoundError):
                files.add(os.readlink(file))
        tables = [table for pattern in ("net/tcp*", "net/udp*") for table in process.glob(pattern)]
        # A read of a table can skip a line while other programs close sockets.
        sockets = [line.split() for table in tables * 3 for line in table.read_text().splitlines()[1:]]
        # A listener has no remote port.
        return {int(it[1][-4:], 16) for it in sockets if it[2].endswith(":0000") and f"socket:[{it[9]}]" in files}
