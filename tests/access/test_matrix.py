"""Every port, route and command, for no login, a limited user and a deleted user, under each way to guard a node.

The lists of routes come from the product. If one "has no row", add the route to its table in a `matrix_*.py`, with a `Rule`.
"""

from http.client import HTTPException

import matrix_etcd
import matrix_kafka
import matrix_redis
import pytest
from matrix_http import console_rows, consul_rows, endpoint_rows
from matrix_node import AUTH, PASSWORD, GuardedNode
from matrix_open_ports import dns_rows, peer_rows
from matrix_rules import CALLERS, DELETED, FAILED, Answer, differences

# With only a Redis password, Consul's rows deregister the canary. So DNS comes before them.
TABLES = (dns_rows, peer_rows, endpoint_rows, console_rows, matrix_redis.rows, matrix_kafka.rows, consul_rows, matrix_etcd.rows)


def mismatches(node, row):
    for caller in CALLERS:
        try:
            answer = row.send(caller)
        except (OSError, HTTPException) as error:
            answer = Answer(FAILED, repr(error).encode())
        expected = row.rule.expects(caller, node.has_users)
        if answer.kind != expected:
            yield f"{row.name}, as {caller}: {answer.kind}, not {expected}: {answer.data[:200]}"
        if node.leaks(answer.data):
            yield f"{row.name}, as {caller}: the answer has a canary"


# The order matters: roles open Redis data only if `auth enable` came first.
@pytest.mark.parametrize("guards", [(PASSWORD,), (AUTH,), (PASSWORD, AUTH), (AUTH, PASSWORD)], ids="-then-".join)
def test_each_route_answers_as_its_row_says_and_no_canary_leaks_or_changes(cluster, guards):
    # In one case, the limited user has all its grants through a role.
    node = GuardedNode(cluster, guards, by_role=guards == (AUTH, PASSWORD))
    faults = differences("the port", node.listening_ports(), node.ports.values())
    rows = [row for table in TABLES for row in table(node, faults)]
    node.command("user", "delete", DELETED)
    before = node.canaries()
    for name in ("GET canary", "records", *(("keys", "offsets", "kv/canary", "session/list") if node.has_users else ())):
        assert node.leaks(repr(before[name]).encode()), f"a leak of {name} would not be noticed"
    try:
        for row in rows:
            faults += mismatches(node, row)
        faults += [f"{name} has changed from {before[name]} to {now}" for name, now in node.canaries().items() if now != before[name]]
    finally:
        # A request that was wrongly served may also shut the operator out.
        if faults:
            pytest.fail("\n".join([f"{len(faults)} mismatches in {len(rows)} rows:", *faults]))
