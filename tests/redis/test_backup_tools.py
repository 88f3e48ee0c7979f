"""Tools for backups and migrations that are no servers: older forms of `SYNC` and `PSYNC`, `repl-timeout` and `BGSAVE CANCEL`."""

import subprocess
import time
from itertools import islice
from pathlib import Path
from random import Random

from clusters import FOUR_SHARDS
from scripts import kill_until_reply
from servers import valkey_program
from test_rdb_files import dump_of, loaded, persistence
from test_replicas import info
from wire import Error, Status

OK = Status("OK")
LARGE = Random(1).randbytes(600_000)


def first_line(tool):
    """The node sends empty lines while it prepares the file."""
    return next(line for line in tool.file if line != b"\n")


def first_change(tool):
    changes = (words for words in iter(tool.read, [b"EXEC"]) if words != [b"PING"])
    return list(islice(changes, 3))


def test_psync_without_capa_eof_gets_the_length_of_the_file_first(cluster):
    """This is the handshake of RedisShake with its default settings."""
    cluster.start(1, FOUR_SHARDS)
    client, tool = cluster.connect(), cluster.connect()
    assert (client.ask("SET", "before", LARGE), tool.ask("REPLCONF", "listening-port", 0)) == (OK, OK)
    tool.send("PSYNC", "?", -1)
    assert first_line(tool).startswith(b"+FULLRESYNC ")
    assert client.ask("SET", "after", 1) == OK
    file = tool.file.read(int(first_line(tool).removeprefix(b"$")))
    assert (file[:5], LARGE in file, b"after" in file, file[-9]) == (b"REDIS", True, False, 0xFF)
    assert first_change(tool) == [[b"MULTI"], [b"SELECT", b"0"], [b"SET", b"after", b"1"]]
    assert not list(cluster.directory.glob("n1/rdb-scratch/*"))


def test_a_bare_sync_gets_a_file_and_changes_and_owes_no_acknowledgement(cluster):
    """redis-rb's `sync` and `redis-cli --rdb` of Redis 5 send only this command."""
    (node,) = cluster.start(1, FOUR_SHARDS)
    client, tool, silent = cluster.connect(), cluster.connect(), cluster.connect()
    assert client.pipeline([("SET", "before", "saved"), ("CONFIG", "SET", "repl-timeout", 1)]) == [OK, OK]
    tool.send("SYNC")
    (file := cluster.directory / "synced.rdb").write_bytes(tool.file.read(int(first_line(tool).removeprefix(b"$"))))
    with loaded(cluster, file) as valkey:
        assert valkey.ask("GET", "before") == b"saved"
    silent.send("PSYNC", "?", -1)
    cluster.until("the later replica is closed", lambda: "longer than repl-timeout" in node.log.read_text())
    assert client.ask("SET", "after", 1) == OK
    assert first_change(tool) == [[b"MULTI"], [b"SELECT", b"0"], [b"SET", b"after", b"1"]]
    tool.close()
    cluster.until("the link has ended", lambda: info(client)["connected_slaves"] == "0")


def test_a_bare_sync_needs_the_right_to_read_all_keys(cluster):
    cluster.start()
    client = cluster.connect()
    assert client.pipeline([("ACL", "SETUSER", "tool", "on", ">pw", "+sync", "%R~a*"), ("AUTH", "tool", "pw")]) == [OK, OK]
    assert client.ask("SYNC").text.startswith("NOPERM")


def test_the_cli_prints_the_changes(cluster):
    (node,) = cluster.start(1, FOUR_SHARDS)
    client, log = cluster.connect(), cluster.directory / "cli.log"
    command = ["stdbuf", "-oL", Path(valkey_program()).parent / "valkey-cli", "-p", str(node.redis_port), "--replica"]
    with log.open("w") as output:
        cli = cluster.cleanup.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    cluster.cleanup.callback(cli.kill)
    cluster.until("it has the file", lambda: "state=online" in info(client).get("slave0", ""))
    assert client.ask("SET", "after", 1) == OK
    cluster.until("it prints the change", lambda: '"SET","after","1"' in log.read_text())
    assert "error" not in log.read_text()


def test_repl_timeout_ends_a_transfer_that_is_not_read(cluster):
    (node,) = cluster.start()
    client, tool = cluster.connect(), cluster.connect()
    assert client.pipeline([("SET", number, LARGE) for number in range(40)]) == [OK] * 40
    assert client.ask("CONFIG", "GET", "repl-timeout") == [b"repl-timeout", b"60"]
    assert isinstance(client.ask("CONFIG", "SET", "repl-timeout", 0), Error)
    assert client.ask("CONFIG", "SET", "repl-timeout", 1, "repl-backlog-size", "100mb") == OK
    assert tool.ask("REPLCONF", "capa", "eof", "rdb-only", 1) == OK
    began = time.monotonic()
    tool.send("SYNC")
    cluster.until("the transfer ends", lambda: "gives up sending an RDB file" in node.log.read_text())
    assert time.monotonic() - began < 60, "the default has ended it"


def test_a_cancelled_save_leaves_the_earlier_file(cluster):
    (node,) = cluster.start()
    client, runner = cluster.connect(), cluster.connect()
    idle = Error("ERR Background saving is currently not in progress or scheduled")
    assert client.pipeline([("SAVE",), ("BGSAVE", "CANCEL"), ("SET", "a", "unsaved")]) == [OK, idle, OK]
    # No cut can be taken while this script has its key.
    assert client.ask("CONFIG", "SET", "busy-reply-threshold", 100) == OK
    runner.send("EVAL", "redis.call('set', KEYS[1], 1) while true do end", 1, "b")
    cluster.until("the script runs", lambda: isinstance(client.ask("GET", "b"), Error))
    saver = cluster.connect()
    saver.send("BGSAVE")
    cluster.until("it is cancelled", lambda: client.ask("BGSAVE", "CANCEL") == Status("Background saving cancelled"))
    kill_until_reply(node, runner)
    cluster.until("the save has ended", lambda: persistence(node)["rdb_bgsave_in_progress"] == "0")
    assert (persistence(node)["rdb_saves"], persistence(node)["rdb_last_bgsave_status"]) == ("1", "ok")
    assert b"unsaved" not in dump_of(node).read_bytes() and not dump_of(node).with_suffix(".rdb.part").exists()
    assert client.ask("SAVE") == OK and b"unsaved" in dump_of(node).read_bytes()


def test_a_save_waits_for_the_save_of_another_client(cluster):
    (node,) = cluster.start()
    savers = [cluster.connect() for _ in range(4)]
    for saver in savers:
        saver.send("SAVE")
    assert [saver.read() for saver in savers] == [OK] * 4
    assert persistence(node)["rdb_saves"] == "4"
