"""What travels to a node that has no replica of a shard, and what a split of a large shard does. Verdicts count bytes."""

import base64
import json
import os
import subprocess
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from nodes import WITHIN_S
from resharding import Refused, ask
from restoring import await_ranges, b64, etcd, ranges

MIB = 1 << 20
# Without enough keys to go by, the first of two shards ends before "U".
SHARDS = ["--shards", "2", "--event-loops", "2", "--consul"]


def start(cluster):
    """Returns the node that has the first shard, and a node without a replica of it."""
    nodes = cluster.start(2, SHARDS)
    cluster.until("each shard has one replica", lambda: nodes[0].command("shards", "placement", "--replicas", "1") is not None)
    await_ranges(cluster, nodes[0], 2, 1)
    cluster.until("the balancer is off", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
    await_ranges(cluster, nodes[0], 2, 1)
    owner, other = sorted(nodes, key=lambda node: node.member_id() not in map(int, ranges(nodes[0])[0]["members"]))

    def is_left_out():
        before = received(other)
        for _ in range(4):
            put(cluster, owner, "/probe", os.urandom(MIB // 16))
        # This read reaches the other node behind what the shard has sent it.
        etcd(cluster, other, "kv/range", key=b64("/probe"), keys_only=True)
        return received(other) - before < MIB // 16

    cluster.until("the leader sends no more entries to the replica that it has removed", is_left_out)
    return owner, other


def put(cluster, node, key, value):
    answer = etcd(cluster, node, "kv/put", key=b64(key), value=base64.b64encode(value).decode())
    return int(answer["header"]["revision"])


def fill(cluster, node, count, size):
    values = {f"/big/{number:04}": os.urandom(size) for number in range(count)}
    for key, value in values.items():
        put(cluster, node, key, value)
    return values


def received(node):
    return node.metric("etcd_network_peer_received_bytes_total")


@contextmanager
def watch(node, key, **request):
    """The responses of a watch that have events."""
    body = json.dumps({"create_request": {"key": b64(key), "prev_kv": True, **request}}).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{node.port}/v3/watch", body, WITHIN_S) as lines:
        responses = (json.loads(line)["result"] for line in lines if line.strip())
        assert next(responses)["created"]
        yield (response for response in responses if "events" in response)


def fields(message):
    """The fields of a protocol buffer that have a length, each with its number."""
    place = 0

    def varint():
        nonlocal place
        number = shift = 0
        while True:
            byte, place = message[place], place + 1
            number, shift = number | (byte & 0x7F) << shift, shift + 7
            if byte < 0x80:
                return number

    while place < len(message):
        tag, length = varint(), varint()
        if tag & 7 == 2:
            yield tag >> 3, message[place : place + length]
            place += length


@contextmanager
def read(node, method):
    """The keys and values of `/big/`, which are read from the connection only as they are taken."""
    request = b"\x0a\x05/big/\x12\x05/big0"
    command = ["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc"]
    command += ["--data-binary", "@-", f"http://127.0.0.1:{node.port}/etcdserverpb.KV/{method}"]

    def pairs(output):
        while prefix := output.read(5):
            message = output.read(int.from_bytes(prefix[1:]))
            response = dict(fields(message))[1] if method == "RangeStream" else message
            kvs = (dict(fields(kv)) for number, kv in fields(response) if number == 2)
            yield from ((kv[1].decode(), kv[5]) for kv in kvs)

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as curl:
        curl.stdin.write(b"\0" + len(request).to_bytes(4) + request)
        curl.stdin.close()
        try:
            yield pairs(curl.stdout)
        finally:
            curl.kill()


def test_a_node_gets_only_the_values_that_it_watches_or_reads_and_a_split_keeps_them(cluster):
    owner, other = start(cluster)
    # The registry's keys are in the first shard too.
    service = json.dumps({"Name": "web"}).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{other.port}/v1/agent/service/register", service, method="PUT")
    urllib.request.urlopen(request, timeout=WITHIN_S).close()
    first = put(cluster, owner, "/a", b"")
    before = received(other)
    # The written keys lie between the watched ones.
    with watch(other, "/a", progress_notify=True) as low, watch(other, "/c") as high:
        values = fill(cluster, owner, 24, MIB // 4)
        put(cluster, owner, "/big/gone", os.urandom(MIB))
        etcd(cluster, owner, "kv/deleterange", key=b64("/big/g"), range_end=b64("/big/h"))
        put(cluster, owner, "/a", b"low")
        put(cluster, owner, "/c", b"high")
        for responses, value in [(low, "low"), (high, "high")]:
            assert [event["kv"]["value"] for event in next(responses)["events"]] == [b64(value)]
    with watch(other, "/c", start_revision=first) as late:
        assert [event["kv"]["value"] for event in next(late)["events"]] == [b64("high")]
    assert received(other) - before < MIB

    for method in ["Range", "RangeStream"]:
        with read(other, method) as pairs:
            assert list(pairs) == list(values.items())

    assert owner.command("shards", "split", "--before", "/big/0012") is not None
    while len(ranges(owner)) < 3:
        values |= fill(cluster, owner, 14, 100)
    await_ranges(cluster, owner, 3, 1)
    with pytest.raises(Refused, match="refused: a split before a key at which a shard begins"):
        ask(f"127.0.0.1:{owner.port}", "shards/splitrange", timeout=WITHIN_S, key=b64("/big/0012"))
    with read(other, "RangeStream") as pairs:
        assert list(pairs) == list(values.items())


@pytest.mark.full
def test_a_range_stream_fetches_as_its_client_reads_and_outlasts_a_compaction(cluster):
    owner, other = start(cluster)
    values = fill(cluster, owner, 96, MIB)
    put(cluster, owner, "z", bytes(1000))
    before = received(other)
    with read(other, "RangeStream") as pairs:
        found = [next(pairs)]
        fill(cluster, owner, 96, 1)
        etcd(cluster, owner, "kv/compaction", revision=put(cluster, owner, "z", b""))
        cluster.until("the shard that is not read is compacted", lambda: ranges(owner)[1]["bytes"] < 1000)
        # The buffers of sockets have taken some.
        assert received(other) - before < 48 * MIB
        assert [*found, *pairs] == list(values.items())
    cluster.until("the other shard is compacted too", lambda: ranges(owner)[0]["bytes"] < MIB)


@pytest.mark.full
def test_nodes_that_are_killed_while_they_copy_a_shard_lose_nothing(cluster):
    nodes = cluster.start(3, SHARDS)
    await_ranges(cluster, nodes[0], 2, 3)
    values = fill(cluster, nodes[0], 32, MIB)
    assert nodes[0].command("shards", "split", "--before", "/big/0016") is not None
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    writer = threading.Thread(target=lambda: values.update(fill(cluster, nodes[1], 20, MIB // 2)))
    writer.start()
    await_ranges(cluster, nodes[0], 3, 3)
    writer.join()
    for node in nodes:
        with read(node, "RangeStream") as pairs:
            assert list(pairs) == list(values.items())


@pytest.mark.full
def test_a_dead_shard_holds_up_only_the_watches_of_its_keys(cluster):
    # Without enough keys to go by, the second of three shards has the keys from "H" to "a".
    nodes = cluster.start(3, ["--shards", "3"])
    cluster.until("each shard has one replica", lambda: nodes[0].command("shards", "placement", "--replicas", "1") is not None)
    await_ranges(cluster, nodes[0], 3, 1)
    cluster.until("the balancer is off", lambda: nodes[0].command("shards", "placement", "--balancer", "off") is not None)
    await_ranges(cluster, nodes[0], 3, 1)
    by_id = {node.member_id(): node for node in nodes}
    doomed = by_id[int(ranges(nodes[0])[1]["members"][0])]
    node = next(node for node in nodes if node is not doomed)
    for shard in ranges(node)[::2]:
        if by_id[int(shard["members"][0])] is doomed:
            etcd(cluster, node, "shards/move", id=shard["id"], to=node.member_id(), **{"from": doomed.member_id()})
    await_ranges(cluster, node, 3, 1)
    etcd(cluster, node, "lease/grant", ID=1, TTL=600)
    bound = [{"request_put": {"key": b64(key), "lease": 1}} for key in ("0", "M1", "M2", "z")]
    first = int(etcd(cluster, node, "kv/txn", success=bound)["header"]["revision"])

    def keys(responses, count):
        found = []
        while len(found) < count:
            found += [base64.b64decode(event["kv"]["key"]).decode() for event in next(responses)["events"]]
        return found

    with watch(node, "0") as low, watch(node, "z") as high, watch(node, "M1") as inside:
        doomed.kill()
        # The end of the lease is a commit for the dead shard too.
        etcd(cluster, node, "lease/revoke", ID=1)
        for key in ("0", "z"):
            put(cluster, node, key, b"")
        assert (keys(low, 2), keys(high, 2)) == (["0"] * 2, ["z"] * 2)
        with watch(node, "z", start_revision=first) as late:
            assert keys(late, 3) == ["z"] * 3
        doomed.start()
        assert keys(inside, 1) == ["M1"]


@pytest.mark.full
def test_conflicts_and_reservations_are_counted(cluster):
    (node,) = cluster.start(1, ["--shards", "2"])
    await_ranges(cluster, node, 2, 1)
    put(cluster, node, "hot", b"value")

    def counts():
        return [node.metric(f"quorate_etcd_{name}_total") for name in ("write_conflicts", "write_reservations", "writes_given_up")]

    def rewrite(_):
        stays_true = {"key": b64("hot"), "target": "VALUE", "result": "EQUAL", "value": b64("value")}
        write = {"request_put": {"key": b64("hot"), "value": b64("value")}}
        assert etcd(cluster, node, "kv/txn", compare=[stays_true], success=[write])["succeeded"]

    assert counts() == [0, 0, 0]
    with ThreadPoolExecutor(16) as pool:
        cluster.until("a write has reserved its key", lambda: list(pool.map(rewrite, range(64))) and counts()[1] > 0)
    conflicts, reservations, given_up = counts()
    assert conflicts >= reservations and given_up == 0
