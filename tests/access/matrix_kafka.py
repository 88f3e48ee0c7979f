"""The rows of Kafka's APIs, each in its first and its last version."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import closing
from functools import partial

from kafka_connection import Connection, error_codes, produce_request
from kafka_protocol import Message, batch
from matrix_node import COMMITS, GuardedNode
from matrix_rules import (
    ANYONE,
    DELETED,
    NOBODY,
    OWNER,
    REDIS_OWNER,
    REDIS_USERS,
    REFUSED,
    SERVED,
    USERS,
    Answer,
    Row,
    differences,
    found,
)
from oracle_access import EVERY_ACL, TOPIC, requests, transaction_requests, upsertion

# The authorization for a topic, a group, the cluster or a transactional id has failed, or the login has.
REFUSALS = {29, 30, 31, 53, 58}
BEFORE_LOGIN = ("ApiVersions", "SaslHandshake", "SaslAuthenticate")
# An API may have further rows, with a remark behind a colon.
APIS = {
    ANYONE: "ApiVersions SaslHandshake",
    REDIS_USERS: "SaslAuthenticate",
    USERS: """Produce:own Metadata:all ListGroups ListTransactions DescribeCluster InitProducerId ShareGroupHeartbeat
        DescribeTopicPartitions:all""",
    REDIS_OWNER: """Fetch OffsetCommit OffsetDelete TxnOffsetCommit DescribeProducers DeleteRecords AlterConfigs
        IncrementalAlterConfigs CreatePartitions CopyRecords CreateAcls DeleteAcls AlterUserScramCredentials ElectLeaders
        AlterPartitionReassignments AlterReplicaLogDirs SetReplicaCount DeleteTopics""",
    OWNER: """Produce ListOffsets Metadata OffsetFetch FindCoordinator JoinGroup Heartbeat LeaveGroup SyncGroup DescribeGroups
        CreateTopics InitProducerId:transactional OffsetForLeaderEpoch AddPartitionsToTxn AddOffsetsToTxn EndTxn DescribeAcls
        DescribeConfigs DescribeLogDirs DescribeClientQuotas AlterClientQuotas DescribeUserScramCredentials DescribeTransactions
        ConsumerGroupHeartbeat ConsumerGroupDescribe ListPartitionReassignments DescribeQuorum DescribeTopicPartitions
        Fetch:commits DeleteGroups""",
}
# Earlier versions are offered but not served, have no null for all topics, or have no field for the refusal.
FIRST = {"Produce": 3, "Produce:own": 3, "Metadata:all": 1, "DescribeLogDirs": 3}
# kafka-python has no specification of these. Each has a version, a request, and the position of the response's error code.
ENCODED = {
    "ConsumerGroupHeartbeat": (0, b"\7canary\2m" + struct.pack(">i2xi4x", 1, -1), 4),
    "ConsumerGroupDescribe": (0, b"\2\7canary\0\0", 5),
    "ShareGroupHeartbeat": (1, b"\7canary\2m" + bytes(7), 4),
    "SetReplicaCount": (0, b"\7canary\0\1" + struct.pack(">ix", 60_000), 4),
    "CopyRecords": (0, bytes(4) + b"\2\7canary\1" + bytes(28) + b"\1\0\0", 1),
}


def messages(topic_ids: dict[str, bytes]) -> dict[str, Message]:
    """The requests that are not empty."""
    configs = {"Resources": [{"ResourceType": TOPIC, "ResourceName": "canary", "Configs": [{"Name": "retention.ms", "Value": "1"}]}]}
    return {
        **requests("canary", topic_ids["canary"]),
        **transaction_requests("canary"),
        "ApiVersions": {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"},
        "SaslHandshake": {"Mechanism": "PLAIN"},
        "Produce:own": produce_request("own", batch(b"a")),
        "Fetch:commits": requests(COMMITS, topic_ids[COMMITS])["Fetch"],
        "Metadata:all": {"Topics": None},
        "InitProducerId:transactional": {"TransactionalId": "canary", "TransactionTimeoutMs": 1000},
        "AlterConfigs": configs,
        "IncrementalAlterConfigs": configs,
        "DeleteAcls": {"Filters": [EVERY_ACL]},
        "AlterReplicaLogDirs": {"Dirs": [{"Topics": [{"Name": "canary", "Partitions": [0]}]}]},
        "AlterUserScramCredentials": {"Upsertions": [upsertion("new", 1)]},
        "ElectLeaders": {"TopicPartitions": [{"Topic": "canary", "Partitions": [0]}]},
        "AlterPartitionReassignments": {"Topics": [{"Name": "canary", "Partitions": [{"Replicas": [1]}]}]},
        "DescribeQuorum": {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]},
        "DescribeTopicPartitions": {"Topics": [{"Name": "canary"}]},
    }


def rows(node: GuardedNode, faults: list[str]) -> Iterator[Row]:
    def connect(api: str, caller: str) -> Connection:
        connection = Connection(node.ports["kafka"], None if caller == NOBODY or api in BEFORE_LOGIN else caller)
        return node.cluster.cleanup.enter_context(closing(connection))

    def ask(connection: Connection, api: str, version: int, message: Message, caller: str) -> Message:
        if api == "SaslAuthenticate":
            return {"ErrorCode": connection.log_in(caller)}
        if api not in ENCODED:
            return connection.ask(api, version, **message)
        _, body, position = ENCODED[api]
        connection.send_frame(struct.pack(">hhihx", keys[api], version, 0, -1) + body)
        response = connection.receive_frame()[5:]
        return {"ErrorCode": int.from_bytes(response[position : position + 2]), "Bytes": response}

    def send(api: str, version: int, message: Message, of_deleted: Connection | None, caller: str) -> Answer:
        with closing(of_deleted if caller == DELETED and of_deleted else connect(api, caller)) as connection:
            try:
                response = ask(connection, api, version, message, caller)
            except ConnectionError:
                return Answer(REFUSED, b"the connection is closed")
        return Answer(REFUSED if error_codes(response) & REFUSALS else SERVED, repr(response).encode())

    keys = {name: int(key) for name, key in found("crates/kafka/wire/src/api.rs", r"\n    (\w+) = (\d+), ")}
    offered = connect("ApiVersions", NOBODY).ask("ApiVersions", 0)["ApiKeys"]
    versions = {it["ApiKey"]: {it["MinVersion"], it["MaxVersion"]} for it in offered}
    table = [(rule, name, name.partition(":")[0]) for rule, text in APIS.items() for name in text.split()]
    faults += differences("the Kafka API", [*keys, *versions.keys() - keys.values()], (api for _, _, api in table))
    known = messages(node.topic_ids)
    for rule, name, api in (row for row in table if row[2] in keys):
        for version in ENCODED[api][:1] if api in ENCODED else {max(it, FIRST.get(name, 0)) for it in versions[keys[api]]}:
            # A failed login ends its connection. So the deleted user sends on a connection from before its deletion.
            of_deleted = None if api in BEFORE_LOGIN else connect(api, DELETED)
            yield Row(f"Kafka {name} v{version}", rule, partial(send, api, version, known.get(name, {}), of_deleted))
