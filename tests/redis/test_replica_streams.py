"""The stream of a Valkey replica is right after large writes, and ends with any loss of rights."""

import pytest
from clusters import FOUR_SHARDS
from test_moving_in import requests, send
from test_replicas import Replica, info, repeating

pytestmark = pytest.mark.full
MANY = 20_000
# The keys with the tags a, b and c are in different shards.
LONG_WRITES = """
SORT {a}list DESC STORE {b}sorted; ZUNIONSTORE {b}union 2 {a}zset {c}set; BITOP NOT {b}not {a}text; APPEND {a}text more
LTRIM {c}list 1000 -1000; ZREMRANGEBYRANK {c}zset 10 15000; SPOP {c}set 15000; XTRIM {c}stream MAXLEN ~ 100
LPOP {a}list 10000; ZPOPMAX {a}zset 10000; SINTERSTORE {c}set {c}set {a}set; LREM {a}list 0 15000
"""


def test_large_values_arrive_through_copies_moves_and_removals(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, replica = cluster.connect(), Replica(cluster)
    replica.catch_up()
    values = {
        "list": ("RPUSH", *range(MANY)),
        "set": ("SADD", *range(MANY)),
        "zset": ("ZADD", *range(2 * MANY)),
        "hash": ("HSET", *range(2 * MANY)),
        "text": ("SETRANGE", 20 << 20, "end"),
    }
    send(client, [(verb, name, *words) for name, (verb, *words) in values.items()])
    send(client, [("XADD", "stream", number + 1, "f", number) for number in range(MANY // 4)])
    send(client, requests("HPEXPIRE hash 9000000 FIELDS 3 0 2 6; XGROUP CREATE stream g 0"))
    send(client, requests("XREADGROUP GROUP g c COUNT 50 STREAMS stream >; XDEL stream 3"))
    for name in (*values, "stream"):
        moves = "PEXPIRE % 9000000; RENAME % {a}%; COPY {a}% {b}%; RENAME {b}% {c}%; COPY {a}% {a}% DB 2"
        for words in requests(moves.replace("%", name)):
            send(client, [words])
    for words in requests(LONG_WRITES):
        send(client, [words])
    replica.assert_same((0, 2))
    assert replica.files() == 1


def test_a_transaction_of_several_pages_arrives_whole(cluster):
    cluster.start(1, FOUR_SHARDS)
    client, replica = cluster.connect(), Replica(cluster)
    replica.catch_up()
    keys = [f"{{a}}{number}" for number in range(2000)]

    def audit(reader, _):
        assert len(set(reader.ask("MGET", keys[0], keys[1000], keys[-1]))) == 1

    with repeating(replica.port, audit):
        for letter in "abc":
            script = "for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1]) end"
            send(client, [("EVAL", script, len(keys), *keys, letter * 1500)])
            send(client, [("MULTI",), *(("SET", key, letter.upper() * 1500) for key in keys), ("EXEC",)])
        replica.assert_same()
    assert replica.files() == 1


@pytest.mark.parametrize("change", ["SETUSER follower -psync", "SETUSER follower resetkeys %W~*", "DELUSER follower"])
def test_a_loss_of_rights_at_another_node_ends_the_stream(cluster, change):
    _, other, _ = cluster.start(3, FOUR_SHARDS)
    client = cluster.connect(other)
    send(client, requests("SET a 1; ACL SETUSER follower on >secret +psync +replconf +ping %R~*"))
    replica = Replica(cluster, masteruser="follower", masterauth="secret")
    replica.catch_up()
    send(client, requests(f"ACL {change}; SET a 2"))
    cluster.until("the link is closed", lambda: info(replica.client)["master_link_status"] == "down")
    assert replica.client.ask("GET", "a") == b"1"
