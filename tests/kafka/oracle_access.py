"""The requests that `compare.py --access` sends: each API as users with different ACLs, and the administration of access."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import closing
from typing import Any

from kafka_connection import LATEST, SECRET, Connection, new_topic, produce_request, until
from kafka_protocol import Message, batch
from oracle_cases import Case, Replies

TOPIC, GROUP, CLUSTER, TRANSACTION = 2, 3, 4, 5
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
DENY, ALLOW = 2, 3
ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE = range(2, 9)
DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE = range(10, 13)
EVERY_ACL: Message = {"ResourceTypeFilter": ANY, "PatternTypeFilter": ANY, "Operation": ANY, "PermissionType": ANY}
EVERY_ACL |= dict.fromkeys(("ResourceNameFilter", "PrincipalFilter", "HostFilter"))


def acl(
    kind: int, name: str, operation: int, user: str = "", effect: int = ALLOW, pattern: int = LITERAL, host: str = "*"
) -> Message:
    rule = {"Principal": f"User:{user}", "Host": host, "Operation": operation, "PermissionType": effect}
    return {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": pattern, **rule}


def everywhere(operation: int, **more: Any) -> list[Message]:
    return [acl(kind, "*", operation, **more) for kind in (TOPIC, GROUP)]


# The ACLs of each user. The names of all cases begin with "as-".
USERS = {
    "nobody": [],
    **{f"may{it}": everywhere(it) for it in (ALL, READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS)},
    **{f"cluster{it}": [acl(CLUSTER, "kafka-cluster", it)] for it in (ALL, CREATE, *range(ALTER, IDEMPOTENT_WRITE + 1))},
    **{f"txn{it}": [acl(TRANSACTION, "*", it)] for it in (WRITE, DESCRIBE)},
    "txnall": [acl(TRANSACTION, "*", ALL), *everywhere(ALL)],
    "txngroups": [acl(TRANSACTION, "*", ALL), acl(GROUP, "*", READ)],
    "groups": [acl(GROUP, "*", ALL)],
    "topics": [acl(TOPIC, "as-", ALL, pattern=PREFIXED, host="127.0.0.1")],
    "elsewhere": everywhere(ALL, host="192.0.2.1"),
    "blind": everywhere(ALL) + everywhere(DESCRIBE, effect=DENY),
    "mute": everywhere(ALL) + everywhere(READ, effect=DENY) + everywhere(WRITE, effect=DENY),
    "overruled": [acl(TOPIC, "as-", ALL, pattern=PREFIXED), acl(TOPIC, "a", ALL, pattern=PREFIXED, effect=DENY)],
}


def requests(name: str, topic_id: bytes) -> dict[str, Message]:
    """For each API that needs a permission, a request about the topic and the group `name`."""
    member = {"GroupId": name, "MemberId": "stranger"}
    partition = {"Name": name, "Partitions": [{"PartitionIndex": 0}]}
    resources = [{"ResourceType": TOPIC, "ResourceName": name}]
    offsets = [{"Name": name, "PartitionIndexes": [0]}]
    validated = {"ValidateOnly": True, "TimeoutMs": 60_000}
    return {
        "Produce": produce_request(name, batch(b"a")),
        "Fetch": {"Topics": [{"Topic": name, "TopicId": topic_id, "Partitions": [{"PartitionMaxBytes": 1000}]}]},
        "ListOffsets": {"ReplicaId": -1, "Topics": [partition | {"Partitions": [{"Timestamp": LATEST}]}]},
        "Metadata": {
            "Topics": [{"Name": name}],
            "AllowAutoTopicCreation": False,
            "IncludeTopicAuthorizedOperations": True,
            "IncludeClusterAuthorizedOperations": True,
        },
        "OffsetCommit": {"GroupId": name, "GenerationIdOrMemberEpoch": -1, "Topics": [partition]},
        "OffsetFetch": {"GroupId": name, "Topics": offsets, "Groups": [{"GroupId": name, "Topics": offsets}]},
        "FindCoordinator": {"Key": name, "CoordinatorKeys": [name]},
        "JoinGroup": member | {"SessionTimeoutMs": 10_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]},
        "Heartbeat": member,
        "LeaveGroup": member | {"Members": [{"MemberId": "stranger"}]},
        "SyncGroup": member | {"ProtocolType": "consumer", "ProtocolName": "range"},
        "DescribeGroups": {"Groups": [name], "IncludeAuthorizedOperations": True},
        "CreateTopics": {"Topics": [new_topic(f"{name}-new")], "validateOnly": True, "timeoutMs": 60_000},
        "DeleteRecords": {"Topics": [partition], "TimeoutMs": 60_000},
        "InitProducerId": {"TransactionalId": None},
        "OffsetForLeaderEpoch": {"Topics": [{"Topic": name, "Partitions": [{"LeaderEpoch": -1}]}]},
        "DescribeAcls": EVERY_ACL | {"PrincipalFilter": "User:groups"},
        "CreateAcls": {"Creations": [acl(GROUP, "*", ALL, "groups")]},
        "DeleteAcls": {"Filters": [EVERY_ACL | {"PrincipalFilter": "User:unknown"}]},
        "DescribeConfigs": {"Resources": [resources[0] | {"ConfigurationKeys": ["cleanup.policy"]}]},
        "AlterConfigs": {"Resources": resources, "ValidateOnly": True},
        "DescribeLogDirs": {"Topics": [{"Topic": name, "Partitions": [0]}]},
        "CreatePartitions": {"Topics": [{"Name": name, "Count": 2, "Assignments": None}], **validated},
        "IncrementalAlterConfigs": {"Resources": resources, "ValidateOnly": True},
        "OffsetDelete": {"GroupId": name, "Topics": [partition]},
        "DescribeClientQuotas": {},
        "AlterClientQuotas": {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": name}]}], "ValidateOnly": True},
        "DescribeUserScramCredentials": {"Users": [{"Name": "unknown"}]},
        "AlterUserScramCredentials": {"Deletions": [{"Name": "unknown", "Mechanism": 1}]},
        "AlterPartitionReassignments": {"Topics": [partition]},
        "ListPartitionReassignments": {},
        "ElectLeaders": {"TopicPartitions": [{"Topic": name, "Partitions": [0]}]},
        "AlterReplicaLogDirs": {"Dirs": [{"Path": "/unknown", "Topics": [{"Name": name, "Partitions": [0]}]}]},
        "DescribeQuorum": {"Topics": [{"TopicName": name, "Partitions": [{}]}]},
        "DescribeTopicPartitions": {"Topics": [{"Name": name}]},
        "DeleteGroups": {"GroupsNames": [name]},
        "DeleteTopics": {"TopicNames": [name], "Topics": [{"Name": name}], "TimeoutMs": 60_000},
    }


def upsertion(user: str, mechanism: int, password: str = SECRET, iterations: int = 4096) -> Message:
    salted = hashlib.pbkdf2_hmac("sha512" if mechanism == 2 else "sha256", password.encode(), b"salt", iterations)
    return {"Name": user, "Mechanism": mechanism, "Iterations": iterations, "Salt": b"salt", "SaltedPassword": salted}


def prepare(broker: Connection) -> None:
    """Gives the users their ACLs, and waits for what Kafka makes at its first use."""
    creations = [each | {"Principal": f"User:{user}"} for user, acls in USERS.items() for each in acls]
    assert not any(it["ErrorCode"] for it in broker.ask("CreateAcls", 3, Creations=creations)["Results"])
    until("the ACLs count", lambda: count(broker, EVERY_ACL) == len(creations))
    until("producer ids are ready", lambda: not broker.ask("InitProducerId", 0, TransactionalId=None)["ErrorCode"])
    until("groups have a coordinator", lambda: not broker.ask("FindCoordinator", 0, Key="any")["ErrorCode"])
    until("it has loaded them", lambda: not broker.ask("OffsetFetch", 7, GroupId="any", Topics=None)["ErrorCode"])
    until("transactions have a coordinator", lambda: not broker.ask("FindCoordinator", 1, Key="any", KeyType=1)["ErrorCode"])
    producer: Message = {"TransactionalId": "any", "TransactionTimeoutMs": 1000}
    until("it has loaded them", lambda: not broker.ask("InitProducerId", 0, **producer)["ErrorCode"])


def count(broker: Connection, wanted: Message) -> int:
    return sum(len(it["Acls"]) for it in broker.ask("DescribeAcls", 3, **wanted)["Resources"])


def create(broker: Connection, name: str) -> None:
    """A topic, and a group with an offset in it."""
    if name not in broker.topic_ids:
        broker.create_topic(name)
    assert not broker.ask("OffsetCommit", 8, **requests(name, b"")["OffsetCommit"])["Topics"][0]["Partitions"][0]["ErrorCode"]


def as_each_user(api: str, label: str, ask: Callable[[Connection, int, str, bytes], Any]) -> tuple[str, Case]:
    def case(broker: Connection, version: int, name: str) -> Replies:
        for user in USERS:
            own = f"{name}-{user}" if api == "DeleteTopics" else name
            create(broker, own)
            with closing(Connection(broker.port, user)) as client:
                yield user, ask(client, version, own, broker.topic_ids[own])

    case.__name__ = f"as_user_{label}"
    return api, case


def plain(api: str) -> tuple[str, Case]:
    def ask(client: Connection, version: int, name: str, topic_id: bytes) -> Any:
        existing, missing = requests(name, topic_id)[api], requests(f"{name}-no", b"?" * 16)[api]
        # Before version 4, Metadata creates a missing topic.
        is_harmless = api != "Metadata" or version >= 4
        replies = {"missing": client.ask(api, version, **missing)} if is_harmless else {}
        replies["existing"] = client.ask(api, version, **existing)
        for topic in replies["existing"].get("Topics", []) + replies.get("missing", {}).get("Topics", []):
            topic["Configs"] = bool(topic.get("Configs"))
        return replies

    return as_each_user(api, api, ask)


def listed_topics(client: Connection, version: int, name: str, topic_id: bytes) -> Any:
    listed = client.ask("Metadata", version, Topics=None if version else [])["Topics"]
    found: Message = {"is listed": name in [it["Name"] for it in listed]}
    if version >= 12:
        found["by id"] = client.ask("Metadata", version, Topics=[{"TopicId": topic_id, "Name": None}])
    created = client.ask("Metadata", version, Topics=[{"Name": f"{name}-{client.user}"}])
    return found | {"is first use refused": created["Topics"][0]["ErrorCode"] == 29}


def listed_groups(client: Connection, version: int, name: str, _: bytes) -> Any:
    return name in [it["GroupId"] for it in client.ask("ListGroups", version)["Groups"]]


def listed_offsets(client: Connection, version: int, name: str, _: bytes) -> Any:
    group = {"GroupId": name, "Topics": None}
    return version > 1 and client.ask("OffsetFetch", version, Groups=[group], **group)


def cluster_operations(client: Connection, version: int, *_: Any) -> Any:
    return client.ask("DescribeCluster", version, IncludeClusterAuthorizedOperations=True)


def broker_configs(client: Connection, version: int, *_: Any) -> Any:
    return client.ask("DescribeConfigs", version, Resources=[{"ResourceType": 4, "ResourceName": ""}])["Results"][0]["ErrorCode"]


def group_configs(client: Connection, version: int, name: str, _: bytes) -> Any:
    resources = [{"ResourceType": 32, "ResourceName": name}]
    altered = client.ask("IncrementalAlterConfigs", version, Resources=resources, ValidateOnly=True)
    return altered, client.ask("DescribeConfigs", 4, Resources=resources)["Results"][0]["ErrorCode"]


def consumers(client: Connection, version: int, name: str, _: bytes) -> Any:
    """Each user joins a group of its own, and describes it. The member reads nothing, because its topic does not exist."""
    member: Message = {"GroupId": f"{name}-{client.user}", "MemberId": "a", "RebalanceTimeoutMs": 1000, "TopicPartitions": []}
    joined = client.ask("ConsumerGroupHeartbeat", version, SubscribedTopicNames=[f"{name}-no"], **member)
    (group,) = client.ask("ConsumerGroupDescribe", version, GroupIds=[member["GroupId"]])["Groups"]
    return joined["ErrorCode"], group["ErrorCode"], len(group["Members"])


def transactions(client: Connection, version: int, name: str, _: bytes) -> Any:
    return client.ask("InitProducerId", version, TransactionalId=name, TransactionTimeoutMs=1000)


def transaction_requests(name: str) -> dict[str, Message]:
    """The transactional id is unknown, so a permitted request changes nothing either."""
    producer: Message = {"TransactionalId": name, "ProducerId": 1, "ProducerEpoch": 0}
    added = producer | {"Topics": [{"Name": name, "Partitions": [0]}]}
    return {
        "AddPartitionsToTxn": {f"V3AndBelow{field}": value for field, value in added.items()},
        "AddOffsetsToTxn": producer | {"GroupId": name},
        "EndTxn": producer,
        "TxnOffsetCommit": producer | {"GroupId": name, "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": 0}]}]},
        "DescribeProducers": {"Topics": [{"Name": name, "PartitionIndexes": [0]}]},
        "DescribeTransactions": {"TransactionalIds": [name]},
    }


def in_transaction(api: str) -> tuple[str, Case]:
    return as_each_user(api, api, lambda client, version, name, _: client.ask(api, version, **transaction_requests(name)[api]))


def listed_transactions(client: Connection, version: int, *_: Any) -> Any:
    return "any" in [it["TransactionalId"] for it in client.ask("ListTransactions", version)["TransactionStates"]]


def deletion_by_id(client: Connection, version: int, _: str, topic_id: bytes) -> Any:
    return version >= 6 and client.ask("DeleteTopics", version, Topics=[{"Name": None, "TopicId": topic_id}], TimeoutMs=60_000)


def acls(broker: Connection, version: int, name: str) -> Replies:
    own = EVERY_ACL | {"PrincipalFilter": f"User:{name}"}
    valid = [acl(TOPIC, it, READ, name) for it in ("*", "shop", "shop", "shop-1")]
    valid += [acl(TOPIC, "sho", WRITE, name, DENY, PREFIXED, "192.0.2.1"), acl(TRANSACTION, "shop", ALL, name)]
    invalid = [acl(TOPIC, "", READ, name), acl(CLUSTER, "other", ALTER, name), acl(TOPIC, "a", READ, name) | {"Principal": "a"}]
    yield "created", broker.ask("CreateAcls", version, Creations=valid + invalid)
    until("they are known", lambda: count(broker, own) == 5)
    filters = {f"pattern {it}": {"PatternTypeFilter": it, "ResourceNameFilter": "shop"} for it in (ANY, MATCH, LITERAL, PREFIXED)}
    filters |= {"host": {"HostFilter": "*"}, "denials": {"PermissionType": DENY}, "all": {"Operation": ALL}}
    filters |= {"topics": {"ResourceTypeFilter": TOPIC}, "any match": {"PatternTypeFilter": MATCH}}
    for label, fields in filters.items():
        yield label, broker.ask("DescribeAcls", version, **own | fields)
    yield "deleted", broker.ask("DeleteAcls", version, Filters=[own | filters[f"pattern {MATCH}"], own | filters["denials"]])
    until("they are gone", lambda: count(broker, own) == 1)
    yield "last", broker.ask("DeleteAcls", version, Filters=[own])


def credentials(broker: Connection, version: int, name: str) -> Replies:
    def alter(**fields: Any) -> Message:
        return broker.ask("AlterUserScramCredentials", version, **fields)

    def describe(*users: str) -> Message:
        return broker.ask("DescribeUserScramCredentials", version, Users=[{"Name": it} for it in users])

    for label, given in {
        "no name": [upsertion("", 1)],
        "unknown mechanism": [upsertion(name, 3)],
        "too few iterations": [upsertion(name, 1, iterations=4095)],
        "too many iterations": [upsertion(name, 1, iterations=16385)],
        "twice": [upsertion(name, 1)] * 2,
        "first": [upsertion(name, 1, iterations=5000)],
        "second": [upsertion(name, 2)],
    }.items():
        yield label, alter(Upsertions=given)
    until("they are known", lambda: len(describe(name)["Results"][0]["CredentialInfos"]) == 2)
    yield "described", describe(name, "unknown")
    yield "described twice", describe(name, name)
    for mechanism in (1, 1, 2):
        yield f"deleted {mechanism}", alter(Deletions=[{"Name": name, "Mechanism": mechanism}])
    until("the user is gone", lambda: describe(name)["Results"][0]["ErrorCode"])


CASES = [
    *map(plain, requests("", b"")),
    as_each_user("Metadata", "listed_topics", listed_topics),
    as_each_user("ListGroups", "listed_groups", listed_groups),
    as_each_user("OffsetFetch", "listed_offsets", listed_offsets),
    as_each_user("DescribeCluster", "cluster_operations", cluster_operations),
    as_each_user("DescribeConfigs", "broker_configs", broker_configs),
    as_each_user("IncrementalAlterConfigs", "group_configs", group_configs),
    as_each_user("ConsumerGroupHeartbeat", "consumers", consumers),
    as_each_user("InitProducerId", "transactions", transactions),
    *map(in_transaction, transaction_requests("")),
    as_each_user("ListTransactions", "listed_transactions", listed_transactions),
    as_each_user("DeleteTopics", "deletion_by_id", deletion_by_id),
    ("CreateAcls", acls),
    ("AlterUserScramCredentials", credentials),
]
