"""The ring of eventual keys on real disks and in zones."""

import hashlib

import pytest
from eventual_keys import OK, await_replies, declare


def fill(cluster, count):
    """Writes values that do not compress, and returns them by their keys."""
    values = {f"e:{number}": hashlib.sha512(b"%d" % number).digest() * 2 for number in range(count)}
    assert cluster.connect().pipeline([("SET", key, value) for key, value in values.items()]) == [OK] * count
    return values


@pytest.mark.full
def test_a_flipped_bit_on_each_of_two_homes_loses_no_key(cluster):
    nodes = cluster.start(2)
    declare(cluster, "e:", 2, 2, 2)
    values = fill(cluster, 1000)
    for node, share in zip(nodes, (0.2, 0.5), strict=True):
        assert node.stop() == 0
        tables = (node.log.parent / node.name).glob("loop-1/engine/1023/*/tables/*")
        table = max(tables, key=lambda path: path.stat().st_size)
        content = bytearray(table.read_bytes())
        content[int(len(content) * share)] ^= 1
        table.write_bytes(content)
    for node in nodes:
        node.start()
    for node in nodes:
        cluster.await_ready(node)
    await_replies(cluster, nodes[0], [("GET", key) for key in values], list(values.values()))


@pytest.mark.full
def test_each_of_three_zones_has_every_key_once(cluster):
    cluster.start(3, environment=lambda index: {"QUORATE_ZONE": "abc"[index]})
    declare(cluster, "e:", 3, 2, 2)
    fill(cluster, 200)
    cluster.await_ready(cluster.add_data_node({"QUORATE_ZONE": "a"}))

    def are_spread():
        first, b, c, added = (node.metric("quorate_eventual_elements") for node in cluster.nodes)
        return added > 50 and (first + added, b, c) == (200, 200, 200)

    cluster.until("the zones have all keys", are_spread)
