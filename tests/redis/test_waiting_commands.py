"""A command that waits for a lock or a leader does not outlive its client, and a refused command never takes effect."""

import re
import signal
import socket
import time

import pytest
from clusters import FOUR_SHARDS, NO_ELECTIONS
from nodes import ask, leader_of
from scripts import KILLED, has_reply, kill_until_reply
from wire import Error, Status, encode

ABANDONED = Error("TRYAGAIN the connection's input has ended while a command was waiting; the command did not happen")
BUSY = Error("BUSY a slow script has the keys, and SCRIPT KILL or FUNCTION KILL stops it; the command did not happen")
# It has its keys for so many seconds, and then counts in each.
SLOW = """local done = os.clock() + ARGV[1] while os.clock() < done do end
    for _, key in ipairs(KEYS) do redis.call('incr', key) end"""
# The last command of each needs the key a. The tags a, b and c are in different shards.
REQUESTS = [
    [["INCR", "a"]],
    [["GET", "a"]],
    [["APPEND", "a", "1"]],
    [["MSET", "a", 1, "b", 1]],
    [["MULTI"], ["INCR", "a"], ["EXEC"]],
    [["MULTI"], ["INCR", "b"], ["INCR", "a"], ["EXEC"]],
    [["EVAL", "return redis.call('incr', KEYS[1])", 1, "a"]],
    [["EVAL", "redis.call('incr', KEYS[1]) return redis.call('incr', 'a')", 1, "{a}declared"]],
    [["EVAL", "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])", 2, "c", "a"]],
    [["INCR", key] for key in "abcabca"],
    [["FLUSHALL"]],
]


def start(cluster, count):
    """The first node leads the shard of a. An election, or a pause of a script's node at another leader, would end its lock."""
    nodes = cluster.start(count, (*FOUR_SHARDS, *NO_ELECTIONS) if count > 1 else FOUR_SHARDS)
    cluster.settle_leaders()
    leader = max(nodes[0].shards(), key=lambda shard: shard["last_slot"])["leader"]
    nodes.sort(key=lambda node: node.member_id() != leader)
    return nodes


def set_threshold(cluster, milliseconds):
    for node in cluster.nodes:
        assert ask(node, "CONFIG", "SET", "busy-reply-threshold", milliseconds) == Status("OK")


def lock_a(cluster, threshold_ms):
    """Starts a script that has the key a until it is killed, and returns its connection."""
    runner = cluster.connect()
    runner.send("EVAL", "redis.call('del', KEYS[1]) while true do end", 1, "a")
    set_threshold(cluster, 1)
    cluster.until("the script has the key", lambda: all(ask(node, "GET", "a") == BUSY for node in cluster.nodes))
    set_threshold(cluster, threshold_ms)
    return runner


def send(cluster, node, commands, then_ends=False):
    client = cluster.connect(node)
    client.socket.sendall(b"".join(encode(*words) for words in commands))
    if then_ends:
        client.socket.shutdown(socket.SHUT_WR)
    return client


def attempts(node):
    return int(re.findall(rb"transaction_attempts:(\d+)", ask(node, "INFO", "stats"))[0])


def replies(client, commands):
    return [client.read() for _ in commands]


def kill(cluster, runner):
    assert kill_until_reply(cluster.nodes[0], runner).text.startswith(KILLED)


@pytest.mark.parametrize("count", [1, 3])
def test_the_end_of_the_input_refuses_a_waiting_command_and_all_behind_it(cluster, count):
    nodes = start(cluster, count)
    runner, behind = lock_a(cluster, 0), [["SET", "behind", 1], ["CONFIG", "SET", "timeout", 77]]
    sent = [(send(cluster, node, request + behind, True), request) for node in nodes for request in REQUESTS]
    for client, request in sent:
        assert replies(client, request + behind)[-3:] == [ABANDONED] * 3, request
    # The node reads only a part of this input before the first command has its reply.
    long = [["INCR", "a"], *[["SET", "behind", "x" * 100]] * 400]
    assert replies(send(cluster, nodes[-1], long, True), long) == [ABANDONED] * len(long)
    stays = send(cluster, nodes[-1], [["INCR", "a"]])
    kill(cluster, runner)
    assert stays.read() == 1
    assert ask(nodes[0], "KEYS", "*") == [b"a"]
    assert ask(nodes[0], "CONFIG", "GET", "timeout") == [b"timeout", b"0"]


def test_client_kill_refuses_a_waiting_command_and_all_behind_it(cluster):
    cluster.start(1, FOUR_SHARDS)
    runner, admin = lock_a(cluster, 0), cluster.connect()
    for request in ([["INCR", "a"]], [["MSET", "a", 1, "b", 1]], REQUESTS[6]):
        client, commands = cluster.connect(), [*request, ["SET", "{a}behind", 1], ["INCR", "a"]]
        number = client.ask("CLIENT", "ID")
        client.socket.sendall(b"".join(encode(*words) for words in commands))
        cluster.until("the node has the request", lambda it=number: b"cmd=client" not in admin.ask("CLIENT", "LIST", "ID", it))
        assert admin.ask("CLIENT", "KILL", "ID", number) == 1
        assert replies(client, commands) == [ABANDONED] * 3
    kill(cluster, runner)
    assert admin.ask("KEYS", "*") == []


def test_a_client_that_sends_and_closes_loses_no_command_before_the_one_that_waits(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner = lock_a(cluster, 0)
    commands = [["INCR", "{a}free"], ["INCR", "{a}free"], ["INCR", "a"], ["INCR", "{a}free"]]
    # The end of the input arrives with the commands. A client that has waited for them would lose all four.
    node.pause()
    client = send(cluster, node, commands, True)
    node.process.send_signal(signal.SIGCONT)
    assert replies(client, commands) == [1, 2, ABANDONED, ABANDONED]
    # These commands share a batch with one that waits.
    node.pause()
    waiter = send(cluster, node, [["INCR", "a"]])
    others = [send(cluster, node, [["INCR", f"{{a}}{number}"]], True) for number in range(8)]
    node.process.send_signal(signal.SIGCONT)
    assert [other.read() for other in others] == [1] * 8
    kill(cluster, runner)
    assert waiter.read() == 1


@pytest.mark.parametrize("count", [1, 3])
def test_commands_that_need_the_keys_of_a_slow_script_get_busy_but_blocking_ones_wait(cluster, count):
    nodes = start(cluster, count)
    runner = lock_a(cluster, 1)
    blocked = send(cluster, nodes[-1], [["BLPOP", "a", 0]])
    for client, request in [(send(cluster, node, request), request) for node in nodes for request in REQUESTS]:
        assert replies(client, request)[-1] == BUSY, request
    commands = [["INCR", "{a}free"], ["INCR", "a"], ["INCR", "{a}free"]]
    assert cluster.connect().pipeline(commands) == [1, BUSY, BUSY]
    assert not has_reply(blocked)
    kill(cluster, runner)
    assert ask(nodes[0], "KEYS", "*") == [b"{a}free"]
    assert ask(nodes[0], "RPUSH", "a", "x") == 1
    assert blocked.read() == [b"a", b"x"]


def test_a_wait_for_another_lock_than_that_of_a_script_ends_with_tryagain(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner, before = lock_a(cluster, 0), attempts(node)
    first = send(cluster, node, [["MSET", "a", 1, "{a}wanted", 1, "b", 1]])
    cluster.until("the first transaction waits for its keys", lambda: attempts(node) >= before + 2)
    refused = Error("TRYAGAIN a transaction or a backup has had the keys for too long; the command did not happen")
    assert ask(node, "MSET", "{a}wanted", 2, "c", 2) == refused
    kill(cluster, runner)
    assert first.read() == Status("OK")
    assert ask(node, "MGET", "{a}wanted", "c") == [b"1", None]


@pytest.mark.full
def test_a_raised_threshold_holds_for_a_command_that_a_script_delays_through_another_transaction(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner, before = lock_a(cluster, 60_000), attempts(node)
    first = send(cluster, node, [["MSET", "a", 1, "{a}wanted", 1, "b", 1]])
    cluster.until("the first transaction waits for its keys", lambda: attempts(node) >= before + 2)
    second = send(cluster, node, [["MSET", "{a}wanted", 2, "c", 2]])
    assert not has_reply(second, 5.5)
    kill(cluster, runner)
    assert [first.read(), second.read()] == [Status("OK")] * 2


def test_no_transaction_runs_without_a_watch_that_was_refused_in_its_pipeline(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner, client = lock_a(cluster, 1), cluster.connect()
    told = client.pipeline([["WATCH", "a"], ["MULTI"], ["SET", "b", 1], ["EXEC"]])
    assert told[0] == BUSY and isinstance(told[-1], Error)
    kill(cluster, runner)
    assert ask(node, "EXISTS", "b") == 0


@pytest.mark.full
def test_the_lock_of_its_own_slow_command_costs_a_client_that_has_closed_no_later_command(cluster):
    """This needs a fast disk: a delay of 0.3 s behind the script's commit rightly counts as a wait."""
    (node,) = cluster.start(1, FOUR_SHARDS)
    for count, key in enumerate("abc", 1):
        commands = [["EVAL", SLOW, 3, "a", "b", "c", 0.5], ["PING"], ["INCR", key]]
        assert replies(send(cluster, node, commands, True), commands) == [None, Status("PONG"), count + 1]


def test_transactions_that_share_a_round_are_all_refused_when_their_clients_have_left(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    runner, request = lock_a(cluster, 0), [["MULTI"], ["INCR", "b"], ["INCR", "a"], ["EXEC"]]
    before = attempts(node)
    # A round takes 64 of them, and makes two attempts.
    clients = [send(cluster, node, request) for _ in range(200)]
    cluster.until("a further round has begun", lambda: attempts(node) >= before + 3)
    # The node has all requests now. A delay of less than 0.3 s is no wait.
    time.sleep(0.4)
    for client in clients:
        client.socket.shutdown(socket.SHUT_WR)
    kill(cluster, runner)
    assert [replies(client, request)[-1] for client in clients] == [ABANDONED] * len(clients)
    assert ask(node, "DBSIZE") == 0


def test_a_pipeline_needs_only_one_turn_between_slow_scripts(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    set_threshold(cluster, 0)
    scripts = [["EVAL", SLOW, 2, "a", "{a}turns", 0.5], ["PING"]] * 20
    before = attempts(node)
    runners = [send(cluster, node, scripts) for _ in range(2)]
    cluster.until("scripts take turns", lambda: attempts(node) >= before + 2)
    turns = cluster.connect().pipeline([["INCRBY", "{a}turns", 0]] * 16)
    assert len(set(turns)) <= 2, turns
    for runner in runners:
        runner.close()


def test_a_command_does_not_wait_for_a_leader_after_the_end_of_the_input(cluster):
    nodes = cluster.start(3)
    leader = leader_of(nodes)
    survivor, other = (node for node in nodes if node is not leader)
    other.pause()
    leader.kill()
    # Whichever node has led, none can put a command into its log from here on.
    cluster.until("the leader is lost", lambda: [shard["leader"] for shard in survivor.shards()] == [0])
    lost = time.monotonic()
    requests = [[["INCR", "a"]], [["INCR", "b"]] * 3, [["APPEND", "c", 1], ["GET", "c"]]]
    for client, request in [(send(cluster, survivor, request, True), request) for request in requests]:
        told = replies(client, request)
        print(told, time.monotonic() - lost)
    other.process.send_signal(signal.SIGCONT)
    cluster.until("the shard has a leader", lambda: isinstance(ask(survivor, "DBSIZE"), int))
    assert ask(survivor, "DBSIZE") == 0
