"""The access matrix for the clients that only a Kafka listener knows: JAAS users, and clients without a login."""

import json

import matrix_kafka
from clusters import http
from kafka_connection import SECRET
from matrix_node import AUTH, GuardedNode
from matrix_rules import DELETED, LIMITED, NOBODY
from nodes import KAFKA_PORT_OFFSET
from registries import Agent
from restoring import run
from wire import Error

SASL_OFFSET = 4


def variables(port):
    listeners = f"PLAINTEXT://127.0.0.1:{port + KAFKA_PORT_OFFSET},SASL_PLAINTEXT://127.0.0.1:{port + SASL_OFFSET}"
    users = {"KAFKA_CLIENT_USERS": f"root,{DELETED},admin,canary", "KAFKA_CLIENT_PASSWORDS": f"{SECRET},{SECRET},jaas,jaas"}
    return {"KAFKA_LISTENERS": listeners, **users}


def test_a_jaas_user_and_an_anonymous_client_have_only_the_acls_with_their_names(cluster):
    node = GuardedNode(cluster, (AUTH,), variables)
    before, faults = node.canaries(), []

    def acl(verb, user, *resources):
        run(cluster, "acl", verb, user, "--allow=all", *resources, f"--user=root:{SECRET}", "-b", f"127.0.0.1:{node.node.kafka_port}")

    def check(caller, offset):
        node.ports["kafka"] = node.node.port + offset
        for row in matrix_kafka.rows(node, faults):
            if caller == NOBODY and "SaslAuthenticate" in row.name:
                continue
            answer = row.send(caller)
            if answer.kind != row.rule.expects(LIMITED, has_users=True) or node.leaks(answer.data):
                faults.append(f"{row.name}, as {caller}: {answer}")

    # The cluster's user with this name may do everything.
    acl("add", "root", "--topic=own")
    check("root", SASL_OFFSET)
    acl("add", "ANONYMOUS", "--topic=own")
    acl("add", "*", "--topic=*", "--group=*", "--transactional-id=*", "--cluster")
    check(NOBODY, KAFKA_PORT_OFFSET)
    assert not faults
    assert node.canaries() | {"ACLs": None, "users": None} == before | {"ACLs": None, "users": None}

    for name in "admin", "canary":
        assert http(node.node, "/v3/auth/authenticate", json.dumps({"name": name, "password": "jaas"}).encode())[0] != 200
        assert isinstance(cluster.connect().ask("AUTH", name, "jaas"), Error)
        assert Agent(node.node.port, f"{name}:jaas").call("GET", "kv/canary", None).status == 403
    assert http(node.node, "/console/api/kafka/records", b'{"name": "own"}')[0] in (401, 403)
