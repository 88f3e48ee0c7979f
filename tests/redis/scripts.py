#!/usr/bin/env python3
"""Runs scripts and functions on three nodes: at their limits, side by side, while a leader is killed, and after a restart.

tests/redis/scripts.py target/release/quorate
"""

from __future__ import annotations

import argparse
import select
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from nodes import Node, PatientConnection, ask, await_leaders, leader_of, wait_until
from wire import Connection, Error, Reply, Status

# It loses a token unless nothing comes between its read and its write.
APPEND = "redis.call('set', KEYS[1], (redis.call('get', KEYS[1]) or '') .. ARGV[1] .. ' ') return 1"
LIBRARY = """#!lua name=counters
local calls = 0
redis.register_function('add', function(keys) calls = calls + %d return redis.call('incrby', keys[1], calls) end)
redis.register_function{function_name='peek', flags={'no-writes'}, callback=function(keys)
  return redis.call('get', keys[1])
end}"""
KILLED = "ERR Script killed by user with SCRIPT KILL"
ENDLESS = [
    "while true do pcall(function() while true do end end) end",
    "xpcall(function() while true do end end, function() while true do end end)",
    "string.find(string.rep('a', 100), string.rep('a*', 50) .. 'b')",
]
BEYOND_LIMITS = [
    "pcall(function() local text = string.rep('x', 2^24) while true do text = text .. text end end)",
    "local t = {string.rep('x', 100)} for i = 1, 60 do t = {t, t} end pcall(cjson.encode, t)",
    "local t = {} t[1] = t return t",
]
REFUSED = [
    "return os.execute('true')",
    "os.clock = nil",
    "return loadstring",
    "return coroutine",
    "rawset(_G, 'x', 1)",
    "getmetatable('').__index.len = nil",
    "setmetatable(_G, nil)",
    "unpack({}, -2^31, 2^31 - 1)",
    "table.insert({}, -2^31, 1)",
    "local function f() return 1 + f() end f()",
    "local function f() string.gsub('a', 'a', f) end f()",
    "string.find(string.rep('a', 1e5), string.rep('a?', 1e5))",
    "cjson.decode(string.rep('[', 1e5))",
    "cmsgpack.unpack(string.rep('\\145', 1e5))",
    "\x1bLua",
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    options = parser.parse_args()
    with temporary_cluster(options.program) as cluster:
        nodes = cluster.start_shards(3, 1)
        for node in nodes:
            await_scripts(node)
        digest = ask(nodes[0], "SCRIPT", "LOAD", APPEND)
        assert isinstance(digest, bytes), digest
        functions_are_the_same_everywhere(nodes)
        a_script_stays_in_its_sandbox(nodes[0])
        effects_are_what_the_script_saw(nodes[1])
        no_update_is_lost_with_the_leader(nodes, digest.decode())
        the_registry_outlasts_all_keys_and_nodes(nodes, digest.decode())
    print("scripts and functions kept their limits, and lost nothing")


def has_reply(connection: Connection, within_s: float = 0) -> bool:
    return bool(select.select([connection.socket], [], [], within_s)[0])


def kill_until_reply(node: Node, connection: Connection) -> Reply:
    """Kills the script that this connection has sent, and returns its reply. If its shard's leader changes, it starts again."""
    wait_until(
        [node],
        "the script is killed",
        lambda: has_reply(connection, 2 if ask(node, "SCRIPT", "KILL") == Status("OK") else 0),
    )
    return connection.read()


def await_scripts(node: Node) -> None:
    wait_until([node], "scripts run", lambda: ask(node, "EVAL", "return 1", 0) == 1)


def expect(found: Reply, expected: Reply) -> None:
    assert found == expected, f"expected {expected!r}, and got {found!r}"


def functions_are_the_same_everywhere(nodes: list[Node]) -> None:
    expect(ask(nodes[0], "FUNCTION", "LOAD", LIBRARY % 1), b"counters")
    expect([ask(node, "FCALL", "add", 1, "sum") for node in nodes], [1, 2, 3])
    expect(ask(nodes[1], "FUNCTION", "LOAD", LIBRARY % 10), Error("ERR Library 'counters' already exists"))
    expect(ask(nodes[1], "FUNCTION", "LOAD", "REPLACE", LIBRARY % 10), b"counters")
    expect([ask(node, "FCALL", "add", 1, "sum") for node in nodes], [13, 23, 33])
    expect(ask(nodes[2], "FCALL_RO", "peek", 1, "sum"), b"33")
    assert isinstance(ask(nodes[2], "FCALL_RO", "add", 1, "sum"), Error)


def a_script_stays_in_its_sandbox(node: Node) -> None:
    # On a busy machine, one copy of a long string can hold the leader up until the request times out.
    with closing(PatientConnection(node.redis_port)) as connection:
        for script in ENDLESS:
            connection.send("EVAL", f"redis.call('set', KEYS[1], 1) {script}", 1, "untouched")
            reply = kill_until_reply(node, connection)
            assert isinstance(reply, Error) and reply.text.startswith(KILLED), (script, reply)
        for script in BEYOND_LIMITS:
            reply = connection.ask("EVAL", f"redis.call('set', KEYS[1], 1) {script}", 1, "untouched")
            assert isinstance(reply, Error) and reply.text.endswith("it had no effect"), (script, reply)
        expect(connection.ask("EXISTS", "untouched"), 0)
        for script in REFUSED:
            reply = connection.ask("EVAL", script, 1, "a")
            assert isinstance(reply, Error) and "may have happened" not in reply.text, (script, reply)
        for script, expected in (("table.insert(math, 'left') return math[1]", b"left"), ("return math[1]", None)):
            expect(connection.ask("EVAL", script, 0), expected)


def effects_are_what_the_script_saw(node: Node) -> None:
    script = """
        for member = 1, 100 do redis.call('sadd', 'set', member) end
        redis.call('set', 'key', 1, 'px', 1e6)
        return {redis.call('spop', 'set'), redis.call('pexpiretime', 'key'),
            redis.call('xadd', 'stream', '*', 'f', 'v')}"""
    seen = ask(node, "EVAL", script, 0)
    assert isinstance(seen, list) and isinstance(seen[0], bytes), seen
    expect([ask(node, "SCARD", "set"), ask(node, "SISMEMBER", "set", seen[0].decode())], [99, 0])
    expect(ask(node, "PEXPIRETIME", "key"), seen[1])
    expect(ask(node, "XRANGE", "stream", "-", "+"), [[seen[2], [b"f", b"v"]]])


def no_update_is_lost_with_the_leader(nodes: list[Node], digest: str) -> None:
    leader = leader_of(nodes)
    others = [node for node in nodes if node is not leader]
    done: list[str] = []
    refused: list[str] = []

    def append(client: int) -> None:
        with closing(Connection(others[client % 2].redis_port)) as connection:
            for number in range(50):
                token = f"{client}.{number}"
                if client < 6:
                    reply = connection.ask("EVALSHA", digest, 1, "log", token)
                else:
                    reply = connection.ask("APPEND", "log", f"{token} ")
                if not isinstance(reply, Error):
                    done.append(token)
                elif "may have happened" not in reply.text:
                    refused.append(token)
                if (client, number) == (0, 20):
                    leader.kill()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(append, range(8)))
    log = ask(others[0], "GET", "log")
    assert isinstance(log, bytes), log
    tokens = log.decode().split()
    assert len(set(tokens)) == len(tokens), "a script ran twice"
    assert len(done) > 200 and set(done) <= set(tokens), "an update is lost"
    assert not set(refused) & set(tokens), "a script that was refused had an effect"


def the_registry_outlasts_all_keys_and_nodes(nodes: list[Node], digest: str) -> None:
    ask(next(node for node in nodes if node.process.poll() is None), "FLUSHALL")
    for node in nodes:
        # It writes its store when it ends, so the next start does not get the registry from the log.
        node.process.terminate()
    for node in nodes:
        node.process.wait()
        node.start()
    await_leaders(nodes, 1)
    await_scripts(nodes[2])
    expect(ask(nodes[2], "DBSIZE"), 0)
    expect(ask(nodes[2], "EVALSHA", digest, 1, "log", "x"), 1)
    expect(ask(nodes[2], "FCALL", "add", 1, "sum"), 10)
    ask(nodes[2], "FUNCTION", "DELETE", "counters")
    expect(ask(nodes[2], "FCALL", "add", 1, "sum"), Error("ERR Function not found"))


if __name__ == "__main__":
    main()
