"""A consumer that rebuilds keys from a change feed as docs/kafka/feeds.md describes it, and the keys as the database has them."""

import json
import subprocess
from base64 import b64decode

from restoring import b64, etcd


def raw(text):
    """The bytes of a key, name or value in a record."""
    return text.encode() if isinstance(text, str) else b64decode(text["base64"])


def feeds(node):
    """The feeds by their topics; none if the node does not answer."""
    return {it["topic"]: it for it in json.loads(node.command("feed", "list", "--json") or "[]")}


def records(cluster, node, topic):
    """All records of a topic, each with its partition, once its feed has caught up or stopped."""

    def is_at_rest():
        feed = feeds(node).get(topic, {})
        return feed.get("state") == "stopped" or (feed.get("state"), feed.get("lag")) == ("running", 0)

    def is_read():
        command = [cluster.binary, "topic", "consume", topic, "--offsets", "-b", f"127.0.0.1:{node.kafka_port}"]
        runs.append(subprocess.run(command, capture_output=True, check=False))
        return runs[-1].returncode == 0

    runs = []
    cluster.until(f"the feed of {topic} has caught up", is_at_rest)
    cluster.until(f"{topic} is read", is_read)
    lines = (line.split(None, 2) for line in runs[-1].stdout.splitlines())
    return [json.loads(record) | {"partition": int(partition)} for partition, _, record in lines]


def rebuild_etcd(changes):
    """The value, revision and version of each key. Versions show a change that is missing, repeated or out of order."""
    partitions = {}
    for change in changes:
        keys = partitions.setdefault(change["partition"], {})
        if change["op"] == "reset":
            keys.clear()
            continue
        key = raw(change["key"])
        _, revision, version = keys.get(key, (None, 0, 0))
        assert change["revision"] > revision, change
        if change["op"] == "delete":
            del keys[key]
        else:
            assert change["txn"] == "contents" or change["version"] == version + 1, change
            keys[key] = raw(change["value"]), change["revision"], change["version"]
    return {key: it for keys in partitions.values() for key, it in keys.items()}


def etcd_keys(cluster, node, prefix):
    found = etcd(cluster, node, "kv/range", key=b64(prefix), range_end=b64(prefix[:-1] + chr(ord(prefix[-1]) + 1)))
    return {
        b64decode(it["key"]): (b64decode(it.get("value", "")), int(it["mod_revision"]), int(it["version"]))
        for it in found.get("kvs", [])
    }


def rebuild_redis(changes):
    """The type, time of expiry and value of each (database, key)."""
    partitions = {}
    for change in changes:
        keys = partitions.setdefault(change["partition"], {})
        if change["op"] == "reset":
            keys.clear()
        elif "slots" in change:
            moved = {name: keys.pop(name) for name, it in list(keys.items()) if is_concerned(change, name[0], it["slot"])}
            if change["op"] == "swap":
                keys |= {(sum(change["dbs"]) - db, key): it for (db, key), it in moved.items()}
        elif change["op"] == "delete":
            del keys[change["db"], raw(change["key"])]
        else:
            if change["op"] == "put":
                empty = {"string": bytearray(), "list": []}.get(change["type"], {})
                keys[change["db"], raw(change["key"])] = {"slot": change["slot"], "type": change["type"], "value": empty}
            apply(keys[change["db"], raw(change["key"])], change)
    return {name: (it["type"], it["expires_at"], it["value"]) for keys in partitions.values() for name, it in keys.items()}


def is_concerned(change, db, slot):
    first, last = change["slots"]
    return first <= slot <= last and (db in change["dbs"] if change["op"] == "swap" else change["db"] in (None, db))


def apply(entry, change):
    value, entry["expires_at"] = entry["value"], change["expires_at"]
    if entry["type"] == "string":
        value += raw(change.get("value", ""))
        value += bytes(change["length"] - len(value))
    for span in change.get("spans", []):
        data = raw(span["value"])
        value[span["offset"] : span["offset"] + len(data)] = data
    for splice in change.get("splices", []):
        value[splice["index"] : splice["index"] + splice["remove"]] = map(raw, splice["insert"])
    if isinstance(value, dict):
        value |= {raw(it["name"]): raw(it["value"]) for it in change.get("fields", [])}
        value |= {raw(it): None for it in change.get("members", [])}
        value |= {raw(it["member"]): float(it["score"]) for it in change.get("scores", [])}
        value |= {raw(it["id"]): [raw(text) for pair in it["fields"] for text in pair] for it in change.get("entries", [])}
        value |= {raw(it["id"]): it["state"] for it in change.get("tasks", [])}
        for name in change.get("removed", []):
            value.pop(raw(name), None)
    if entry["type"] == "stream":
        first = change["first_id"] and id_order(raw(change["first_id"]))
        entry["value"] = value = {name: it for name, it in value.items() if first and id_order(name) >= first}
    assert change.get("partial") or len(value) == change["length"], change


def id_order(name):
    return [int(number) for number in name.split(b"-")]


def redis_keys(redis, prefix, databases=3):
    """As `rebuild_redis`, from a connection that repeats what has timed out."""

    def pairs(words):
        return dict(zip(words[::2], words[1::2]))

    readers = {
        "string": lambda key: redis.ask("GET", key),
        "list": lambda key: redis.ask("LRANGE", key, 0, -1),
        "hash": lambda key: pairs(redis.ask("HGETALL", key)),
        "set": lambda key: dict.fromkeys(redis.ask("SMEMBERS", key)),
        "zset": lambda key: {name: float(it) for name, it in pairs(redis.ask("ZRANGE", key, 0, -1, "WITHSCORES")).items()},
        "stream": lambda key: dict(redis.ask("XRANGE", key, "-", "+")),
    }
    keys = {}
    for db in reversed(range(databases)):
        redis.ask("SELECT", db)
        for key in redis.ask("KEYS", f"{prefix}*"):
            kind, deadline = redis.ask("TYPE", key).text, redis.ask("PEXPIRETIME", key)
            # A key may be evicted or expire after it was listed.
            if kind != "none":
                keys[db, key] = kind, None if deadline == -1 else deadline, readers[kind](key)
    return keys
