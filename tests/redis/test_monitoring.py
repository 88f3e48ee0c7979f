"""`INFO`, `SLOWLOG`, `MONITOR`, `MEMORY USAGE` and `CLIENT`, compared with Valkey."""

from __future__ import annotations

import re
import subprocess
import threading
import time
from contextlib import closing, suppress

import pytest
from clusters import FOUR_SHARDS, Cluster
from servers import ELECTION_TIMEOUT, valkey_program
from wire import Connection, Error, Status, encode

OK = Status("OK")


class Server:
    """Quorate or Valkey, as one test sees it."""

    def __init__(self, cluster, port):
        self.until, self.port, self.connections = cluster.until, port, []
        self.admin = self.connect()
        self.run("CLIENT KILL SKIPME yes; FLUSHALL; CONFIG SET slowlog-log-slower-than -1; SLOWLOG RESET; CONFIG RESETSTAT")

    def connect(self, commands=""):
        self.connections.append(Connection(self.port))
        self.run(commands, self.connections[-1])
        return self.connections[-1]

    def run(self, commands, client=None):
        """Sends commands, which have semicolons between them, one at a time."""
        return [(client or self.admin).ask(*command.split()) for command in commands.split(";") if command]

    def info(self, *sections):
        """`INFO`, once all shards have answered in time."""
        texts = (self.admin.ask("INFO", *sections) for _ in range(30))
        text = next(text for text in texts if b"shards_not_counted" not in text)
        return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)

    def clients(self, filters=""):
        lines = self.admin.ask("CLIENT", "LIST", *filters.split()).decode().splitlines()
        rows = (dict(field.split("=", 1) for field in line.split()) for line in lines)
        return sorted(rows, key=lambda row: int(row["id"]))

    def block(self, *words):
        """A client that waits in a command, and its id."""
        client = self.connect()
        number = client.ask("CLIENT", "ID")
        client.send(*words)
        self.until("it waits", lambda: self.clients(f"ID {number} FLAGS b") != [])
        return client, number


@pytest.fixture(scope="module")
def shared(binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("monitoring"))) as cluster:
        (node,) = cluster.start(1, FOUR_SHARDS, environment=lambda _: ELECTION_TIMEOUT)
        yield cluster, node.redis_port, cluster.start_valkey()


@pytest.fixture
def servers(shared):
    cluster, *ports = shared
    both = [Server(cluster, port) for port in ports]
    yield both
    for server in both:
        for connection in server.connections:
            connection.close()


def agreed(servers, scenario):
    ours, theirs = map(scenario, servers)
    assert ours == theirs
    return ours


def is_closed(client):
    with suppress(ConnectionResetError):
        return client.file.read() == b""
    return True


def test_calls_errors_hits_and_misses_are_counted_as_in_valkey(servers):
    commands = """SET a 1; GET a; GET b; MGET a b c; EXISTS a b; TTL a; TTL b; TYPE b; HSET h f 1; HGET h f; HGETALL no; GET h;
        GET; INCR h; SET a 1 NONSENSE; NOSUCH; LLEN no; BLPOP no 0.01; MULTI; GET a; INCR h; EXEC; MULTI; SET a 2; DISCARD;
        CLIENT ID; CLIENT SETNAME; ZADD z 0 m; ZRANK z m; SMEMBERS no; XGROUP CREATE s g $ MKSTREAM; XGROUP CREATE s g $"""

    def scenario(server):
        server.run(commands)
        server.admin.pipeline([("GET", key) for key in "abcdefgh"] + [("PING",), ("SET", "p", 1)])
        info = server.info("commandstats", "errorstats", "stats")
        totals = ("keyspace_hits", "keyspace_misses", "total_error_replies", "total_commands_processed")
        counted = (name for name in info if name.startswith(("cmdstat_", "errorstat_")) or name in totals)
        return {name: re.sub(r"usec\w*=[\d.]+,", "", info[name]) for name in counted}

    assert agreed(servers, scenario)["cmdstat_get"] == "calls=12,rejected_calls=1,failed_calls=2"


def test_bytes_and_expiring_keys_are_counted_as_in_valkey(servers):
    def scenario(server):
        before = int(server.info("stats", "keyspace")["expired_keys"])
        server.run("SET a 1 EX 900; SET b 1 EX 700; SET c 1; SET d 1 EX 500; PERSIST d; SET e 1 PX 1; SELECT 2; SET a 1 EX 800")
        server.until("a key expires", lambda: int(server.info("stats", "keyspace")["expired_keys"]) == before + 1)
        sizes = [server.info("keyspace")]
        server.run("SWAPDB 0 1; FLUSHDB")
        sizes.append(server.info("keyspace"))
        server.run("CONFIG RESETSTAT; SET a 12345; GET a")
        stats = server.info("stats")
        sizes = [{name: text.split(",")[:2] for name, text in size.items()} for size in sizes]
        return sizes, stats["total_net_input_bytes"], stats["total_net_output_bytes"]

    assert agreed(servers, scenario)[0][1] == {"db1": ["keys=4", "expires=2"]}
    assert 700_000 < int(servers[0].info("keyspace")["db1"].split("avg_ttl=")[1]) <= 800_000


def test_info_has_valkeys_names_and_sections(servers):
    ours, theirs = (set(server.info("keyspace", "default")) for server in servers)
    own = {"quorate_version", "redis_mode", "maxmemory_counting_shards", "transaction_attempts"}
    assert {name for name in ours - theirs if not name.startswith("shards_")} == own
    assert {"arch_bits", "used_cpu_sys", "used_memory_human", "evicted_keys", "instantaneous_ops_per_sec"} <= ours
    for sections in (), ("ALL",), ("cpu", "commandstats"), ("none",):
        ours, theirs = (re.findall(rb"# (\w+)\r", server.admin.ask("INFO", *sections)) for server in servers)
        assert ours == [name for name in theirs if name in ours]
        assert (b"Commandstats" in ours, b"CPU" in ours) == (b"Commandstats" in theirs, b"CPU" in theirs)


def test_the_slow_log_has_valkeys_entries(servers):
    def scenario(server):
        server.run("CLIENT SETNAME me; CONFIG SET slowlog-log-slower-than 0; SLOWLOG RESET")
        server.run("AUTH eve secret; HELLO 2 AUTH eve secret")
        server.admin.pipeline([("SET", "a", "x" * 200), ("RPUSH", "l", *range(40)), ("GET", "a\r\n")])
        server.run("MULTI; GET a; EXEC; GET; NOSUCH; BLPOP no 0.01")
        entries = server.admin.ask("SLOWLOG", "GET", -1)
        assert [entry[0] for entry in entries] == list(range(entries[0][0], entries[-1][0] - 1, -1))
        assert all(abs(entry[1] - time.time()) < 600 and entry[4].startswith(b"127.0.0.1:") for entry in entries)
        lengths = server.run("CONFIG SET slowlog-max-len 2; SLOWLOG LEN; CONFIG SET slowlog-max-len 128")
        return [(entry[3], entry[5]) for entry in entries], lengths

    assert "secret" not in str(agreed(servers, scenario))


def test_the_command_log_has_valkeys_entries(servers):
    def scenario(server):
        server.run("CONFIG SET commandlog-request-larger-than 300 commandlog-reply-larger-than 300 commandlog-large-reply-max-len 3")
        server.run("COMMANDLOG RESET large-request; COMMANDLOG RESET LARGE-REPLY")
        # The second request has exactly 300 bytes.
        server.admin.pipeline([("SET", "a", "x" * 271), ("SET", "a", "x" * 272), ("RPUSH", "l", *range(100)), ("GET", "a")])
        server.run(f"AUTH eve {'secret' * 60}; LRANGE l 0 -1; MGET a a; LRANGE l 1 -1; EVAL return(ARGV) 1 a {'y' * 400}")
        logs = [[entry[2:4] for entry in server.admin.ask("COMMANDLOG", "GET", -1, log)] for log in ("large-reply", "large-request")]
        server.run("CONFIG SET commandlog-request-larger-than -1 commandlog-reply-larger-than -1 slowlog-log-slower-than 0")
        server.run("COMMANDLOG RESET slow; GET a; CONFIG SET slowlog-log-slower-than -1")
        assert server.run("COMMANDLOG GET 5 slow") == server.run("SLOWLOG GET 5") != [[]]
        wrong = "COMMANDLOG GET 1; COMMANDLOG GET x y; COMMANDLOG GET 1 y; COMMANDLOG LEN; COMMANDLOG x; COMMANDLOG RESET slow x"
        return logs, server.run(f"COMMANDLOG LEN slow; {wrong}; CONFIG SET commandlog-reply-larger-than 1kb")

    logs, _ = agreed(servers, scenario)
    assert [len(log) for log in logs] == [3, 4] and "secret" not in str(logs)


def test_a_slow_script_is_logged_also_in_a_pipeline(servers):
    server, script = servers[0], "for i = 1, 3e6 do end"
    server.run("CONFIG SET slowlog-log-slower-than 1000 latency-monitor-threshold 1; LATENCY RESET")
    server.admin.pipeline([("GET", "a")] * 200 + [("EVAL", script, 1, "a")])
    assert any(script.encode() in entry[3] for entry in server.admin.ask("SLOWLOG", "GET", -1))
    assert b"command" in [event[0] for event in server.admin.ask("LATENCY", "LATEST")]
    name, (_, calls, _, buckets) = server.admin.ask("LATENCY", "HISTOGRAM", "GET")
    assert (name, calls, buckets[-1]) == (b"get", 200, 200)


def test_a_monitor_sees_what_it_sees_in_valkey(servers):
    def scenario(server):
        monitor = server.connect("MONITOR")
        server.admin.ask("SET", "a\r\n+forged", b"'\"\\\a\b\t\x00\x1b\xff")
        server.run("MULTI; SELECT 1; INCR n; EXEC; AUTH eve secret; HELLO 2 AUTH eve secret")
        server.admin.ask("EVAL", "redis.call('select', 2) redis.call('get', 'a') redis.pcall('select', 999)", 0)
        server.run("CLIENT LIST; GET; BLPOP no 0.01; ECHO end")
        lines = []
        while not lines or "end" not in lines[-1]:
            lines.append(re.sub(r"^\d+\.\d{6} (\[\d+ (?:lua|127.0.0.1))(:\d+)?", r"\1", monitor.read().text))
        replies = server.run("GET a; RESET", monitor)
        server.run("PING")
        return lines, replies, monitor.ask("GET", "none")

    assert "secret" not in str(agreed(servers, scenario))


@pytest.mark.full
def test_a_monitor_that_does_not_read_is_closed(servers):
    server = servers[0]
    server.connect("MONITOR")
    for _ in range(1000):
        server.admin.ask("EXISTS", *[b"x" * 30_000] * 8)
        if not server.clients("FLAGS O"):
            return
    pytest.fail("it is still connected")


def test_memory_usage_grows_with_the_value_and_serves_the_cli(servers):
    server, text = servers[0], "x" * 100
    members = [f"{number}{text}" for number in range(700)]
    server.admin.pipeline([("SET", "string", text * 700), ("RPUSH", "list", *members), ("SADD", "set", *members)])
    server.admin.ask("HSET", "hash", *(word for number in range(700) for word in (number, text)))
    server.admin.ask("ZADD", "zset", *(word for member in members for word in (1, member)))
    server.admin.pipeline([("XADD", "stream", "*", "f", text)] * 700 + [("SETBIT", "sparse", 1 << 30, 1)])
    for key in "string", "list", "set", "hash", "zset", "stream":
        assert 70_000 < server.admin.ask("MEMORY", "USAGE", key) < 200_000, key
    assert server.admin.ask("MEMORY", "USAGE", "sparse", "SAMPLES", 0) < 10_000
    cli = [valkey_program().replace("valkey-server", "valkey-cli"), "-h", "127.0.0.1", "-p", str(server.port)]
    for option in "--memkeys", "--bigkeys":
        assert b"Sampled 7 keys" in subprocess.run([*cli, option], check=True, capture_output=True, timeout=60).stdout


def test_wrong_requests_get_valkeys_errors(servers):
    filters = """ID x,ID 0,ID 9 x,TYPE x,FLAGS z,NOT-FLAGS z,CAPA z,DB x,NOT-DB 16,MAXAGE x,MAXAGE 0,IDLE 0,USER x,SKIPME x,
        a b,NOT-IDLE 1"""
    commands = [f"CLIENT {which} {it}" for which in ("LIST", "KILL") for it in filters.split(",")]
    others = """CLIENT KILL; CLIENT KILL a; CLIENT PAUSE x; CLIENT PAUSE -1; CLIENT PAUSE 1 x; CLIENT PAUSE 9223372036854775807;
        CLIENT UNBLOCK x; CLIENT UNBLOCK 1 x; CLIENT UNBLOCK 999999; CLIENT UNPAUSE x; CLIENT CAPA; CLIENT NO-EVICT x; CLIENT X;
        CLIENT SETINFO LIB-VER é; SLOWLOG GET 1 2; SLOWLOG GET x; SLOWLOG LEN 1; SLOWLOG X; LATENCY HISTORY; LATENCY X; MEMORY X;
        MEMORY USAGE; MEMORY USAGE a; MEMORY USAGE a x; MEMORY USAGE a SAMPLES -1; MEMORY USAGE a SAMPLES x"""
    agreed(servers, lambda server: server.run(";".join([*commands, others])))


def test_filters_select_the_clients_that_they_select_in_valkey(servers):
    states = {
        "plain": "CLIENT SETINFO lib-name py; CLIENT SETINFO lib-ver 1; CLIENT CAPA redirect; SELECT 3",
        "subscriber": "SUBSCRIBE a; PSUBSCRIBE b*; SSUBSCRIBE c",
        "queueing": "WATCH a b; MULTI; GET a",
        "tracker": "HELLO 3; CLIENT TRACKING ON BCAST; CLIENT NO-EVICT on; CLIENT NO-TOUCH on",
        "reset": "CLIENT NO-EVICT on; CLIENT NO-TOUCH on; RESET; CLIENT SETNAME reset",
    }
    filters = """TYPE pubsub,TYPE normal,TYPE replica,NOT-TYPE normal,NAME plain,NOT-NAME plain,FLAGS N,FLAGS tB,NOT-FLAGS x,
        DB 3,NOT-DB 3,LIB-NAME py,NOT-LIB-NAME py,LIB-VER 1,NOT-LIB-VER 1,CAPA r,NOT-CAPA r,USER default,NOT-USER default,
        IP 127.0.0.1,IP 127.0.0,NOT-IP 127.0.0.1,SKIPME yes,MAXAGE 9999,IDLE 9999,TYPE normal DB 0 NOT-NAME reset"""
    fields = "name flags db sub psub ssub multi watch cmd user redir resp lib-name lib-ver tot-net-in"

    def scenario(server):
        clients = [server.connect(f"CLIENT SETNAME {name};{commands}") for name, commands in states.items()]
        _, first, second, *_ = rows = server.clients()
        ids = f"{first['id']} {second['id']}"
        own = [f"ID {ids}", f"NOT-ID {ids} DB 0", f"ADDR {first['addr']}", f"NOT-ADDR {first['addr']}", f"LADDR {first['laddr']}"]
        selected = [[row["name"] for row in server.clients(it)] for it in filters.split(",") + own]
        killed = server.run(f"CLIENT KILL {first['addr']}; CLIENT KILL TYPE pubsub; CLIENT KILL USER default")
        assert all(map(is_closed, clients))
        killed += server.run("CLIENT KILL SKIPME no")
        return [[row[name] for name in fields.split()] for row in rows[1:]], selected, killed, is_closed(server.admin)

    agreed(servers, scenario)


def test_unblock_and_kill_end_a_wait_as_in_valkey(servers):
    def scenario(server):
        replies = []
        for words in ("BLPOP", "a", "b", 0), ("BLMOVE", "a", "b", "LEFT", "LEFT", 0), ("XREAD", "BLOCK", 0, "STREAMS", "s", "$"):
            for how in "TIMEOUT", "ERROR":
                client, number = server.block(*words)
                replies += [server.admin.ask("CLIENT", "UNBLOCK", number, how), client.read(), client.ask("PING")]
                replies += server.run(f"CLIENT UNBLOCK {number}")
        client, number = server.block("BLPOP", "a", 0)
        return replies, server.run(f"CLIENT KILL ID {number}; RPUSH a 1; LLEN a"), is_closed(client)

    agreed(servers, scenario)


@pytest.mark.parametrize("rounds", [3, pytest.param(40, marks=pytest.mark.full)])
def test_unblock_and_kill_lose_no_element(servers, rounds):
    server = servers[0]
    pusher = server.connect()
    for turn in range(4 * rounds):
        words = ("BLPOP", "a", 0) if turn % 2 else ("BLMOVE", "a", "b", "LEFT", "LEFT", 0)
        client, number = server.block(*words)
        kills = turn % 4 < 2
        pusher.send("RPUSH", "a", turn)
        time.sleep(turn % 7 / 1000)
        ended = server.admin.ask("CLIENT", *(("KILL", "ID") if kills else ("UNBLOCK",)), number)
        reply = None
        with suppress(ConnectionError):
            reply = client.read()
        assert pusher.read() == 1
        assert (reply is None) == (pusher.ask("LPOP", "a") is not None), (words, reply)
        assert kills or ended == (reply is None)
        client.close()


def test_a_pause_holds_the_commands_that_it_holds_in_valkey(servers):
    def scenario(server):
        queueing = server.connect("MULTI; INCR n")
        server.run("CLIENT PAUSE 600000 WRITE")
        held = [server.block(*words)[0] for words in (("INCR", "a"), ("EVAL", "return 1", 0), ("PUBLISH", "c", 1))]
        gone, _ = server.block("SET", "gone", 1)
        gone.close()
        queueing.socket.sendall(encode("EXEC") + encode("GET", "n"))
        server.until("all wait", lambda: len(server.clients("FLAGS b")) == 4 and len(server.clients()) == 5)
        during = server.run("GET a; GET n; MULTI; GET a; EXEC; CLIENT PAUSE 1 WRITE"), server.info("clients")["paused_actions"]
        server.run("CLIENT UNPAUSE")
        replies = [client.read() for client in [*held, queueing, queueing]]
        began = time.monotonic()
        replies += server.run("CLIENT PAUSE 100; GET gone")
        return during, replies, time.monotonic() - began >= 0.1

    agreed(servers, scenario)


def test_no_write_follows_the_reply_to_a_pause(servers):
    server = servers[0]
    writers = [server.connect() for _ in range(4)]
    threads = [threading.Thread(target=it.pipeline, args=([("INCR", "n"), ("PING",)] * 40,)) for it in writers]
    for thread in threads:
        thread.start()
    while any(thread.is_alive() for thread in threads):
        paused, first, *_, last, _ = server.run("CLIENT PAUSE 600000 WRITE; GET n; GET n; GET n; CLIENT UNPAUSE")
        assert first == last or isinstance(paused, Error)
    assert server.run("GET n") == [b"160"]


@pytest.mark.full
def test_reads_without_touch_are_no_accesses(servers):
    def scenario(server):
        server.run("CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lfu; SET a 1; CLIENT NO-TOUCH on")
        before = server.run("OBJECT FREQ a")
        replies = server.run("GET a; MGET a {a}b; MULTI; GET a; EXEC") + server.admin.pipeline([("GET", "a")] * 50)
        untouched = server.run("OBJECT FREQ a") <= before
        server.run("CLIENT NO-TOUCH off")
        server.admin.pipeline([("GET", "a")] * 500)
        touched = server.run("OBJECT FREQ a") > before
        server.run("CONFIG SET maxmemory 0 maxmemory-policy noeviction")
        return replies, untouched, touched

    assert agreed(servers, scenario)[1:] == (True, True)


@pytest.mark.full
def test_each_node_counts_and_pauses_its_own_clients_and_answers_alone(cluster):
    _, *others = cluster.start(3, FOUR_SHARDS)
    one, other = (Server(cluster, node.redis_port) for node in cluster.nodes[:2])
    one.run("SET a 1 EX 900; GET a; GET b")
    counts = [[it.info("stats")[f"keyspace_{name}"] for name in ("hits", "misses")] for it in (one, other)]
    assert counts == [["1", "1"], ["0", "0"]]

    paused, _ = one.block("BLPOP", "list", 0)
    assert one.run("CLIENT PAUSE 600000 WRITE") == [OK]
    assert other.run("RPUSH list x y; BLPOP list 0") == [2, [b"list", b"x"]]
    one.run("CLIENT UNPAUSE")
    assert paused.read() == [b"list", b"y"]

    for node in others:
        node.pause()
    text = one.admin.ask("INFO")
    assert b"keyspace_hits:1\r\n" in text
    assert b"shards_not_counted:4\r\n" in text
    assert b"expired_keys" not in text
    began = time.monotonic()
    assert b"shards_not_counted:4\r\n" in one.admin.ask("INFO", "keyspace")
    assert time.monotonic() - began > 2, "a count alone waits for slow shards"
    for server in one, other:
        for connection in server.connections:
            connection.close()
