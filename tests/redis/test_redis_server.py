"""The binary under the name redis-server, and CONFIG, SENTINEL and SHUTDOWN, beside a real Valkey."""

import os
import signal
import socket
import ssl
import stat
import subprocess
from contextlib import closing, suppress

import pytest
from local_cluster import free_base_port
from nodes import WITHIN_S, Log, ask, wait_until
from servers import running, valkey_program
from wire import Connection, Error, Status

OK = Status("OK")


class Server:
    """A `redis-server` on 127.0.0.1 with a directory of its own."""

    def __init__(self, cluster, name="server", port=None):
        self.cluster, self.dir, self.port = cluster, cluster.directory / name, port or free_base_port(1)
        self.log, self.program = Log(cluster.directory / f"{name}.log"), cluster.link("redis-server")
        self.name = name
        self.dir.mkdir()

    def command(self, *words):
        return [self.program, *map(str, words), "--bind", "127.0.0.1", "--port", str(self.port), "--dir", self.dir]

    def start(self, *words):
        self.launch(*words)
        return self.await_ready()

    def launch(self, *words, **variables):
        self.server = self.cluster.prepare_program(self.name, self.command(*words), variables)
        self.server.log.write_bytes(b"")
        self.server.start()
        self.process, self.log = self.server.process, self.server.log

    def await_ready(self):
        self.server.await_output("Ready to accept connections")
        return self.connect()

    def connect(self, at=None):
        return self.cluster.cleanup.enter_context(closing(Connection(at or self.port, WITHIN_S)))

    def run(self, *words):
        """The exit code and the errors of a start that ends by itself."""
        done = self.cluster.prepare_program(self.name, self.command(*words)).try_start()
        return done.returncode, done.stderr

    def shut_down(self, client):
        with pytest.raises(ConnectionError):
            client.ask("SHUTDOWN", "NOSAVE")
        assert self.process.wait(WITHIN_S) == 0


def settings(client, pattern="*"):
    words = [word.decode() for word in client.ask("CONFIG", "GET", pattern)]
    return dict(zip(words[::2], words[1::2]))


def test_all_settings_of_valkey_are_known_and_config_answers_as_valkey_does(cluster):
    theirs, server = Connection(cluster.start_valkey()), Server(cluster)
    cluster.cleanup.callback(theirs.close)
    file = server.dir / "all.conf"
    given = {name: value for name, value in settings(theirs).items() if value and name != "dir"}
    file.write_text("".join(f'{name} "{value}"\n' for name, value in given.items()))
    ours = server.start(file)
    [listed] = [line for line in server.log.read_text().splitlines() if "no effect" in line]
    assert listed.count(" hz,") == 1 and " maxmemory," not in listed
    told = settings(ours)
    of_redis = {"slowlog-entry-max-argc", "slowlog-entry-max-string-len", "array-slice-size", "array-sparse-kmax", "array-sparse-kmin"}
    of_redis |= {"dynamic-hz", "lookahead"}
    assert told.keys() - of_redis <= settings(theirs).keys()
    assert (told["appendfsync"], told["save"], told["port"], told["dir"]) == ("always", given["save"], str(server.port), str(server.dir))
    for line in """CONFIG SET maxmemory 1gb notify-keyspace-events Ex TIMEOUT 900; CONFIG GET TimeOut; CONFIG GET notify-k*
        CONFIG SET timeout 7 maxmemory x; CONFIG GET timeout; CONFIG SET timeout x; CONFIG SET timeout -1; CONFIG SET a b
        CONFIG SET timeout 1 timeout 2; CONFIG SET timeout 1 x; CONFIG SET port; CONFIG SET protected-mode 1
        CONFIG SET appendonly yes; CONFIG SET daemonize yes; CONFIG GET nothing; CONFIG REWRITE x; CONFIG RESETSTAT
        CONFIG SET slowlog-max-len 5 acl-pubsub-default AllChannels; CONFIG GET commandlog-slow-execution-max-len
        CONFIG GET acl-pubsub-default; CONFIG SET slowlog-log-slower-than -2; CONFIG GET requirepass
        CONFIG SET hz 20 activerehashing NO hash-max-ziplist-entries 7 list-max-listpack-size -3 stream-node-max-bytes 1kb
        CONFIG GET hz; CONFIG GET activerehashing; CONFIG GET hash-max-listpack-entries; CONFIG GET list-max-ziplist-size
        CONFIG GET stream-node-max-bytes; CONFIG SET hz x; CONFIG SET activedefrag 1; CONFIG GET slave-read-only
        CONFIG SET stop-writes-on-bgsave-error no min-replicas-to-write 0
        CONFIG SET save 1; CONFIG SET save x; CONFIG GET save
        SHUTDOWN x; SHUTDOWN ABORT; SHUTDOWN SAVE NOSAVE""".replace("\n", ";").split(";"):
        assert ours.ask(*line.split()) == theirs.ask(*line.split()), line
    for value in "NORMAL 1mb 2kb 3", "replica 1 2 3 pubsub 1gb 0 0", "", "master 1 1 1", "normal 1 1", "normal x 1 1", "normal 1 1 -1":
        changes = [("CONFIG", "SET", "client-output-buffer-limit", value), ("CONFIG", "GET", "client-output*")]
        assert ours.pipeline(changes) == theirs.pipeline(changes), value
    for name, value in [("appendfsync", "no"), ("maxmemory-clients", "1gb"), ("stop-writes-on-bgsave-error", "yes"), ("dir", "/")]:
        assert f"'{name}'" in ours.ask("CONFIG", "SET", name, value).text


def test_all_settings_of_redis_8_are_known_and_limits_of_several_lines_outlast_a_rewrite(cluster):
    with closing(Connection(cluster.start_redis_8())) as theirs:
        given = {name: value for name, value in settings(theirs).items() if value and name != "dir"}
    server, name = Server(cluster), "client-output-buffer-limit"
    file, text = server.dir / "all.conf", "".join(f'{name} "{value}"\n' for name, value in given.items())
    file.write_text(f"{text}{name} normal 9mb 0 0\n{name} pubsub 8mb 0 0\nslowlog-entry-max-argc 2\nslowlog-entry-max-string-len 3\n")
    client = server.start(file)
    assert client.pipeline([["CONFIG", "SET", name, "replica 1 2 3", "hz", 33], ["CONFIG", "REWRITE"]]) == [OK, OK]
    server.shut_down(client)
    client = server.start(file)
    assert [settings(client)[it] for it in (name, "hz")] == [f"normal {9 << 20} 0 0 slave 1 2 3 pubsub {8 << 20} 0 0", "33"]
    assert client.ask("CONFIG", "SET", "slowlog-log-slower-than", 0) == OK
    assert client.ask("SLOWLOG", "GET", 1)[0][3] == [b"CON... (3 more bytes)", b"... (3 more arguments)"]


def test_a_client_beyond_maxclients_is_told_so(cluster):
    server = Server(cluster)
    client = server.start("--maxclients", 1, "--unixsocket", "s")
    assert client.ask("PING") == Status("PONG")
    assert server.connect().ask("PING") == Error("ERR max number of clients reached")
    assert server.connect(str(server.dir / "s")).read() == Error("ERR max number of clients reached")
    wait_until([server], "both are counted", lambda: b"rejected_connections:2" in client.ask("INFO", "stats"))


def test_the_file_decides_at_each_start_and_rewrite_changes_it(cluster):
    server = Server(cluster)
    file, path = server.dir / "redis.conf", server.dir / "s"
    file.write_bytes(b"\xef\xbb\xbf# Bob's\r\nMAXMEMORY '96MB'\r\nunixsocket s\r\nunixsocketperm 660\r\n")
    server.start(file)
    client = server.connect(str(path))
    assert stat.S_IMODE(path.stat().st_mode) == 0o660
    assert settings(client)["maxmemory"] == str(96 << 20)
    changes = ["CONFIG SET maxmemory-policy allkeys-lru", "CONFIG REWRITE", "CONFIG SET maxmemory 1gb notify-keyspace-events KA"]
    assert client.pipeline([line.split() for line in [*changes, "SET a 1"]]) == [OK] * 4
    assert server.run() == (1, f"quorate: another server uses {server.dir}; give each its own --dir\n")
    # A second server needs no other port than its own.
    assert Server(cluster, "next", server.port + 1).start().ask("GET", "a") is None
    server.shut_down(client)
    assert not path.exists()
    client = server.start(file)
    told = settings(client)
    assert [told[it] for it in ("maxmemory", "maxmemory-policy", "notify-keyspace-events")] == [str(96 << 20), "allkeys-lru", ""]
    assert client.ask("GET", "a") == b"1"


@pytest.mark.full
def test_passwords_and_users_outlast_a_rewrite_and_idle_clients_are_closed(cluster):
    server = Server(cluster)
    file = server.dir / "redis.conf"
    file.write_text("requirepass first\n")
    client = server.start(file)
    assert client.ask("GET", "a").text.startswith("NOAUTH")
    assert client.pipeline([["AUTH", "first"], ["CONFIG", "SET", "requirepass", "a 'b"], ["CONFIG", "REWRITE"]]) == [OK] * 3
    assert [line.split()[0] for line in file.read_text().splitlines()] == ["requirepass", "#", "bind", "dir", "port"]
    server.shut_down(client)
    client = server.start(file)
    assert client.ask("AUTH", "a 'b") == OK and settings(client)["requirepass"] == "a 'b"
    changes = [["ACL", "SETUSER", "ann", "on", ">x", "+get", "(~a* +set)"], ["ACL", "SETUSER", "default", "resetpass", ">last"]]
    assert client.pipeline([*changes, ["CONFIG", "REWRITE"]]) == [OK] * 3
    users = client.ask("ACL", "LIST")
    server.shut_down(client)
    client, blocked = server.start(file), server.connect()
    assert [it.ask("AUTH", "last") for it in (client, blocked)] == [OK, OK] and client.ask("ACL", "LIST") == users
    blocked.send("BLPOP", "queue", 0)
    wait_until([server], "it is blocked", lambda: b"blocked_clients:1" in client.ask("INFO", "clients"))
    assert client.ask("CONFIG", "SET", "timeout", 2) == OK
    assert client.file.read() == b""
    assert server.connect().pipeline([["AUTH", "last"], ["RPUSH", "queue", "a"]]) == [OK, 1]
    assert blocked.read() == [b"queue", b"a"]


@pytest.mark.full
def test_a_rewrite_keeps_both_passwords_of_a_rotation_and_an_overridden_requirepass_is_logged(cluster):
    server = Server(cluster)
    file = server.dir / "redis.conf"
    file.write_text("requirepass old\n")
    client = server.start(file)
    assert client.pipeline([["AUTH", "old"], ["ACL", "SETUSER", "default", ">new"], ["CONFIG", "REWRITE"]]) == [OK] * 3
    server.shut_down(client)
    client = server.start(file)
    assert [client.ask("AUTH", it) for it in ("old", "new")] == [OK, OK]
    assert "requirepass has no effect" not in server.log.read_text()
    server.shut_down(client)
    assert server.start(file, "--requirepass", "other").ask("AUTH", "other").text.startswith("WRONGPASS")
    assert "requirepass has no effect" in server.log.read_text()


@pytest.mark.full
def test_the_files_of_redis_are_loaded_or_refused_and_never_changed(cluster):
    server, port = Server(cluster), free_base_port(1)
    dump, aof = server.dir / "dump.rdb", server.dir / "appendonlydir"
    words = [valkey_program(), "--bind", "127.0.0.1", "--port", str(port), "--dir", str(server.dir), "--appendonly", "yes"]
    with running(words, port, cluster.directory / "valkey.log"), closing(Connection(port)) as theirs:
        theirs.pipeline([["SELECT", 3], ["RPUSH", "jobs", "a", "b"], ["SAVE"]])
    saved = dump.read_bytes()
    code, said = server.run()
    assert code == 1 and f"{aof} holds append-only data" in said
    aof.rename(cluster.directory / "moved")
    dump.write_bytes(saved[:-12])
    assert server.run()[0] == 1 and [it.name for it in server.dir.iterdir()] == ["dump.rdb"]
    dump.write_bytes(saved)
    for left in (b"a", b"b"):
        client = server.start()
        assert client.pipeline([["SELECT", 3], ["LPOP", "jobs"]]) == [OK, left]
        server.shut_down(client)
    assert dump.read_bytes() == saved
    dump.write_bytes(saved + b"other")
    assert "was never loaded" in server.run()[1]
    dump.rename(server.dir / "kept")
    assert server.run("--unixsocket", "kept")[0] == 1 and (server.dir / "kept").read_bytes() == saved + b"other"


@pytest.mark.full
def test_a_daemon_serves_when_its_parent_returns_and_its_log_can_be_rotated(cluster):
    server = Server(cluster)
    words, pid_file, log = ["--daemonize", "yes", "--pidfile", "pid", "--logfile", "log"], server.dir / "pid", server.dir / "log"
    assert server.run(*words) == (0, "")
    pid = int(pid_file.read_text())
    try:
        assert server.connect().ask("PING") == Status("PONG") and os.getsid(pid) == pid
        code, said = server.run(*words)
        assert code == 1 and "another server" in said
        log.rename(server.dir / "log.1")
        os.kill(pid, signal.SIGHUP)
        assert server.connect().ask("PING") == Status("PONG")
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)
    wait_until([], "the pidfile is removed", lambda: not pid_file.exists())
    wait_until([], "the new log has the stop", lambda: log.exists() and "node stopped" in log.read_text())


@pytest.mark.full
def test_the_tls_port_demands_a_certificate_unless_it_is_told_otherwise(cluster):
    server = Server(cluster)
    cert, key, port = str(server.dir / "cert"), str(server.dir / "key"), server.port + 1
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    more = ["-addext", "basicConstraints=critical,CA:FALSE", "-out", cert, "-keyout", key]
    subprocess.run([*request.split(), *more], check=True, capture_output=True)
    words = ["--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert]

    def is_served(shows_certificate):
        context = ssl.create_default_context(cafile=cert)
        if shows_certificate:
            context.load_cert_chain(cert, key)
        plain = socket.create_connection(("127.0.0.1", port), WITHIN_S)
        with suppress(OSError), context.wrap_socket(plain, server_hostname="127.0.0.1") as stream:
            stream.sendall(b"PING\r\n")
            return stream.recv(7) == b"+PONG\r\n"
        return False

    client = server.start(*words)
    assert (is_served(True), is_served(False)) == (True, False)
    server.shut_down(client)
    client = server.start(*words, "--tls-auth-clients", "no")
    assert is_served(False)
    server.shut_down(client)
    client = server.start(*words, "--tls-auth-clients", "optional", "--tls-auth-clients-user", "CN")
    assert (is_served(True), is_served(False)) == (True, True)
    assert client.ask("ACL", "SETUSER", "test", "on", "+ping") == OK
    assert client.ask("ACL", "SETUSER", "default", ">secret") == OK
    assert (is_served(True), is_served(False)) == (True, False)
    assert client.ask("ACL", "SETUSER", "test", "off") == OK
    assert not is_served(True)


@pytest.mark.full
def test_variables_make_a_cluster_of_such_servers(cluster):
    ports = [free_base_port(1) for _ in range(3)]
    members = ",".join(f"n{port}=http://127.0.0.1:{port + 2}" for port in ports)
    servers = [Server(cluster, f"n{port}", port) for port in ports]
    for server in servers:
        variables = {
            "QUORATE_NAME": server.dir.name,
            "QUORATE_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{server.port + 1}",
            "QUORATE_LISTEN_PEER_URLS": f"http://127.0.0.1:{server.port + 2}",
            "QUORATE_INITIAL_CLUSTER": members,
        }
        server.launch("--maxmemory", "1gb", **variables)
    clients = [server.await_ready() for server in servers]
    assert clients[0].ask("SET", "a", 1) == OK and clients[2].ask("GET", "a") == b"1"
    wait_until(servers, "all are known", lambda: len(clients[0].ask("SENTINEL", "SENTINELS", "mymaster")) == 2)
    assert {int(it[5]) for it in clients[0].ask("SENTINEL", "SENTINELS", "mymaster")} == set(ports[1:])
    servers[0].shut_down(clients[0])
    assert "QUORATE_LISTEN_PEER_URLS" in servers[0].run()[1]


@pytest.mark.full
def test_a_lone_server_with_a_password_grows_and_the_new_member_demands_it(cluster):
    first, second = Server(cluster, "first"), Server(cluster, "second")

    def url(server, offset):
        return f"http://127.0.0.1:{server.port + offset}"

    def urls(server):
        return {"QUORATE_LISTEN_CLIENT_URLS": url(server, 1), "QUORATE_LISTEN_PEER_URLS": url(server, 2)}

    def member(*words):
        command = [cluster.binary, "member", *words, "--endpoints", url(first, 1)]
        return subprocess.run(command, capture_output=True, timeout=WITHIN_S, check=False).returncode

    # A grown server calls its old peer URL, so that must be a port of this test.
    first.launch("--requirepass", "pw", QUORATE_INITIAL_ADVERTISE_PEER_URLS=url(first, 1))
    client = first.await_ready()
    assert client.pipeline([["AUTH", "pw"], ["SET", "a", 1]]) == [OK, OK]
    first.shut_down(client)
    first.launch("--requirepass", "pw", **urls(first))
    first.await_ready()
    assert member("update", "default", "--peer-urls", url(first, 2), "--redis-password", "pw") == 0
    add = ["add", "second", "--peer-urls", url(second, 2)]
    assert member(*add) != 0 and member(*add, "--redis-password", "pw") == 0
    members = f"default={url(first, 2)},second={url(second, 2)}"
    second.launch(QUORATE_NAME="second", QUORATE_INITIAL_CLUSTER=members, QUORATE_INITIAL_CLUSTER_STATE="existing", **urls(second))
    client = second.await_ready()
    assert client.ask("GET", "a").text.startswith("NOAUTH")
    assert client.pipeline([["AUTH", "pw"], ["GET", "a"]]) == [OK, b"1"]


@pytest.mark.full
@pytest.mark.parametrize("lines", ["", "user bob on >b\n"])
def test_a_rewrite_on_one_member_loses_no_user_when_another_starts(cluster, lines):
    first, second = servers = Server(cluster, "first"), Server(cluster, "second")
    members = ",".join(f"{it.name}=http://127.0.0.1:{it.port + 2}" for it in servers)

    def launch(server):
        urls = {f"QUORATE_LISTEN_{kind}_URLS": f"http://127.0.0.1:{server.port + at}" for at, kind in enumerate(["CLIENT", "PEER"], 1)}
        server.launch(server.dir / "redis.conf", QUORATE_NAME=server.name, QUORATE_INITIAL_CLUSTER=members, **urls)

    def users_after_restart(server):
        server.process.kill()
        server.process.wait()
        launch(server)
        return server.await_ready().pipeline([["AUTH", "pw"], ["ACL", "USERS"]])[1]

    for server in servers:
        (server.dir / "redis.conf").write_text("requirepass pw\n" + lines)
        launch(server)
    second.await_ready()
    assert first.await_ready().pipeline([["AUTH", "pw"], ["ACL", "SETUSER", "ann", "on", ">a"], ["CONFIG", "REWRITE"]]) == [OK] * 3
    with (first.dir / "redis.conf").open("a") as file:
        file.write("user eve on >e\n")
    assert {b"ann", b"eve"} <= set(users_after_restart(first))
    # A file that lists users still deletes one that came from a file.
    assert users_after_restart(second) == ([b"ann", b"bob", b"default"] if lines else [b"ann", b"default", b"eve"])
    if not lines:
        wait_until([second], "the log says so", lambda: "stay in force" in second.log.read_text())


@pytest.mark.full
def test_sentinels_agree_on_a_live_node_and_announce_the_next(cluster):
    def socket_of(index):
        return {"QUORATE_REDIS_SOCKET": str(cluster.directory / f"s{index}")}

    def named(node):
        return ask(node, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "jobs")

    nodes = cluster.start(3, ("--redis", "--redis-sentinel-names", "cache,jobs"), socket_of)
    with closing(Connection(str(cluster.directory / "s0"))) as local:
        assert local.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") is None
        assert local.ask("SENTINEL", "MASTER", "mymaster") == Error("ERR No such master with that name")
        assert [it[1] for it in local.ask("SENTINEL", "MASTERS")] == [b"cache", b"jobs"]
        assert "refused" in local.ask("SENTINEL", "FAILOVER", "jobs").text and "refused" in local.ask("SHUTDOWN").text
    assert f"127.0.0.1:{nodes[0].redis_port}" in nodes[0].log.read_text()
    cluster.until("all name one node", lambda: len({repr(named(node)) for node in nodes}) == 1 and isinstance(named(nodes[0]), list))
    subscribers = {node: cluster.connect(node) for node in nodes}
    assert all(it.ask("SUBSCRIBE", "+switch-master")[2] == 1 for it in subscribers.values())
    port = int(named(nodes[0])[1])
    [old] = [node for node in nodes if node.redis_port == port]
    assert old.stop() == 0
    for node in set(nodes) - {old}:
        while (words := subscribers[node].read()[2].split())[0] != b"jobs" or int(words[4]) == port:
            pass
        assert int(words[4]) in [it.redis_port for it in nodes]


def test_a_file_gives_more_databases_and_renames_commands(cluster):
    server = Server(cluster)
    file = server.dir / "redis.conf"
    file.write_text('databases 64\nrename-command FLUSHALL ""\nrename-command INCR raise\nproto-max-bulk-len 512mb\n')
    client = server.start(file)
    assert [settings(client)[it] for it in ("databases", "proto-max-bulk-len")] == ["64", str(128 << 20)]
    assert client.ask("SELECT", 64) == Error("ERR DB index is out of range")
    assert client.pipeline([("SELECT", 63), ("RAISE", "a"), ("EVAL", "return redis.call('raise', 'a')", 0)]) == [OK, 1, 2]
    for words in [("FLUSHALL",), ("INCR", "a"), ("EVAL", "redis.call('flushall')", 0)]:
        assert "unknown command" in client.ask(*words).text.lower()
    assert client.pipeline([("MOVE", "a", 40), ("SWAPDB", 40, 15), ("SELECT", 15), ("GET", "a")]) == [1, OK, OK, b"2"]
    assert client.pipeline([("ACL", "SETUSER", "site", "on", ">pw", "~*", "+@all", "db=63"), ("AUTH", "site", "pw")]) == [OK, OK]
    assert client.ask("SELECT", 31).text.startswith("NOPERM")
    assert client.ask("SELECT", 63) == OK


def test_bgsave_writes_a_file_that_a_restart_ignores_and_a_new_server_loads(cluster):
    server, other = Server(cluster), Server(cluster, "other")
    client = server.start()
    assert client.pipeline([["SET", "k", "saved"], ["LASTSAVE"], ["CONFIG", "GET", "dbfilename"]]) == [OK, 0, [b"dbfilename", b"dump.rdb"]]
    (obstacle := server.dir / "dump.rdb.part").mkdir()
    assert isinstance(client.ask("SAVE"), Error) and client.ask("LASTSAVE") == 0
    assert b"rdb_last_bgsave_status:err" in client.ask("INFO", "persistence")
    obstacle.rmdir()
    assert client.pipeline([("BGSAVE", "SCHEDULE"), ("SET", "next", "afterwards")]) == [Status("Background saving started"), OK]
    wait_until([server], "the file is saved", lambda: client.ask("LASTSAVE") > 0)
    assert b"afterwards" not in (server.dir / "dump.rdb").read_bytes()
    assert b"rdb_bgsave_in_progress:0" in client.ask("INFO", "persistence")
    assert client.pipeline([["SAVE"], ["SET", "k", "later"]]) == [OK, OK]
    saved_at = client.ask("LASTSAVE")
    server.shut_down(client)
    client = server.start()
    assert client.pipeline([["GET", "k"], ["LASTSAVE"]]) == [b"later", saved_at]
    assert b"rdb_changes_since_last_save:0\r\n" not in client.ask("INFO", "persistence")
    (server.dir / "dump.rdb").rename(other.dir / "dump.rdb")
    assert other.start().ask("GET", "k") == b"saved"


def test_save_lines_add_up_and_a_failed_save_is_reported_and_repeated(cluster):
    server = Server(cluster)
    (file := server.dir / "redis.conf").write_text('save 5 5\nsave ""\nsave 3600 1\n')
    (obstacle := server.dir / "dump.rdb.part").mkdir()
    client = server.start(file, "--save", 1, 1)
    assert settings(client, "save") == {"save": "3600 1 1 1"}
    assert client.ask("SET", "k", "saved") == OK
    wait_until([server], "the save fails", lambda: b"rdb_last_bgsave_status:err" in client.ask("INFO", "persistence"))
    assert b"rdb_changes_since_last_save:1\r\n" in client.ask("INFO", "persistence")
    assert client.ask("SHUTDOWN") == Error("ERR Errors trying to SHUTDOWN. Check logs.")
    obstacle.rmdir()
    wait_until([server], "the file is saved", lambda: client.ask("LASTSAVE") > 0)
    assert b"rdb_changes_since_last_save:0\r\n" in client.ask("INFO", "persistence")
    assert client.pipeline([("CONFIG", "SET", "save", "900 2"), ("CONFIG", "REWRITE"), ("SET", "k", "later")]) == [OK] * 3
    server.shut_down(client)
    client = server.start(file)
    assert (settings(client, "save"), client.ask("GET", "k")) == ({"save": "900 2"}, b"later")


def test_a_server_saves_when_it_stops_as_valkey_does(cluster):
    server = Server(cluster)
    dump = server.dir / "dump.rdb"
    without_rules = [("", (), False), ("", ("SAVE",), True), ("", None, False)]
    with_rules = [("3600 1", ("NOSAVE",), False), ("3600 1", (), True), ("3600 1", None, True)]
    for number, (rules, words, saves) in enumerate(without_rules + with_rules):
        client, value = server.start("--save", rules), f"value-{number}"
        assert client.ask("SET", "k", value) == OK
        if words is None:
            server.process.terminate()
        else:
            with pytest.raises(ConnectionError):
                client.ask("SHUTDOWN", *words)
        assert server.process.wait(WITHIN_S) == 0
        assert (dump.exists() and value.encode() in dump.read_bytes()) == saves, (rules, words)
