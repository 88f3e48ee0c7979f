"""What clients read about the server, compared with Valkey: `COMMAND`, `HELP`, `FUNCTION`, and the settings of `cjson`."""

from __future__ import annotations

import re
import ssl
import subprocess
from contextlib import closing, suppress

import pytest
from clusters import Cluster
from wire import Connection, Error, Status

OK = Status("OK")
# Flags that say how Valkey runs a command in states that a node does not have.
FLAGS_THAT_MAY_DIFFER = {"allow_busy", "no_multi", "noscript", "skip_slowlog", "skip_commandlog"}
# Valkey lets a user who may only read a key change the deadlines of its fields.
STRICTER_KEYS = {b"hgetex"}

REQUESTS = """
SET a b; SET a b GET; SET a b IFEQ c; BITFIELD a GET u8 0; BITFIELD a GET u8 0 INCRBY u8 0 1; MSET a 1 b 2; MSETEX 2 a 1 b 2 EX 1
SORT a; SORT a STORE b GET store ALPHA; SORT a BY store STORE b; SORT_RO a; GEORADIUS a 1 1 1 m STORE b; BITOP AND a b c
RENAME a b; COPY a b; PFMERGE a b c; BLPOP a b 0; BLMPOP 0 2 a b LEFT; ZUNIONSTORE a 2 b c; ZUNION 3 a; ZUNION x a
EVAL x 0; EVAL x 2 a b c; EVAL x 3 a; FCALL_RO f 1 a; XREAD COUNT 1 STREAMS a b 0 0; XREADGROUP GROUP g c STREAMS a >
XGROUP CREATE a g $; XGROUP CREATE a; xinfo stream a; OBJECT ENCODING a; OBJECT HELP; OBJECT; OBJECT nothing a
SPUBLISH a b; PING a; GET; nothing a; CLIENT LIST; WATCH a b
"""

JSON_SCRIPTS = [
    "return {j.encode_sparse_array()}",
    "return {j.encode_sparse_array(true, 3, 4)}",
    "return {j.encode_max_depth(), j.decode_max_depth('7'), j.encode_number_precision(1.5), j.encode_keep_buffer('off')}",
    "return {j.encode_invalid_numbers('null'), j.decode_invalid_numbers(), j._NAME, j._VERSION}",
    "j.encode_sparse_array(true) return j.encode({[100]=1})",
    "j.encode_sparse_array(false, 0) return j.encode({[12]=1})",
    "j.encode_sparse_array(false, 1, 2) return j.encode({[3]=1})",
    "j.encode_number_precision(3) return j.encode({1/3, 1234.5, 100, 0.00001234})",
    "j.encode_invalid_numbers(true) return j.encode({1/0, -1/0, 0/0})",
    "j.encode_invalid_numbers('null') return j.encode({1/0})",
    "j.encode_max_depth(2) return {j.encode({{1}}), (pcall(j.encode, {{{1}}}))}",
    "j.decode_max_depth(2) return j.decode('[[[1]]]')",
    "return j.decode('[0x10, +1, -01, -0x1]')",
    *(
        f"j.decode_invalid_numbers(false) return pcall(j.decode, '{number}') and 'read'"
        for number in ("inf", "nan", "0x1", "+1", "01", "-0.5", "0")
    ),
    *(f"return j.encode_number_precision({bad})" for bad in ("0", "15", "'x'", "true", "1, 2")),
    *(f"return j.encode_sparse_array({bad})" for bad in ("0", "'null'", "true, 1, 1, 1")),
]


@pytest.fixture(scope="module")
def servers(binary, tmp_path_factory):
    """Connections to Quorate and to Valkey."""
    with closing(Cluster(binary, tmp_path_factory.mktemp("descriptions"))) as cluster:
        cluster.start()
        with closing(Connection(cluster.start_valkey())) as valkey:
            yield cluster.connect(), valkey


def agreed(servers, *words):
    ours, theirs = (server.ask(*words) for server in servers)
    assert ours == theirs, str(words)[:300]
    return ours


def fields(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def rows(server):
    """The rows of all commands and subcommands, by name."""
    return {row[0]: row for command in server.ask("COMMAND") for row in [command, *command[9]]}


def test_each_command_is_described_as_in_valkey(servers):
    ours, theirs = (rows(server) for server in servers)
    assert len(ours.keys() & theirs.keys()) > 300

    def facts(row):
        flags = {flag.text for flag in row[2]} - FLAGS_THAT_MAY_DIFFER
        specs = [{name: part for name, part in fields(spec).items() if name != b"notes"} for spec in row[8]]
        return row[1], flags, row[3:7], None if row[0] in STRICTER_KEYS else specs

    for name in ours.keys() & theirs.keys():
        assert facts(ours[name]) == facts(theirs[name]), name
        assert ours[name][7] in ([], theirs[name][7]), name


def test_the_keys_of_requests_are_found_as_in_valkey(servers):
    for request in re.split("[;\n]", REQUESTS.strip()):
        for subcommand in "GETKEYS", "GETKEYSANDFLAGS":
            agreed(servers, "COMMAND", subcommand, *request.split())


def test_commands_are_listed_as_in_valkey(servers):
    common = rows(servers[0]).keys() & rows(servers[1]).keys()
    categories = [f"FILTERBY ACLCAT {name.decode()}" for name in servers[1].ask("ACL", "CAT")]
    for words in ["", *categories, "filterby aclcat none", "FILTERBY PATTERN CLIENT|*", "FILTERBY MODULE json"]:
        ours, theirs = (set(server.ask("COMMAND", "LIST", *words.split())) & common for server in servers)
        assert ours == theirs, words
    for words in "LIST x", "LIST FILTERBY PATTERN", "LIST FILTERBY x y", "INFO get|x nothing", "INFO OBJECT|FREQ|x", "DOCS nothing":
        agreed(servers, "COMMAND", *words.split())
    docs = fields(servers[0].ask("COMMAND", "DOCS", "xinfo", "CLIENT|ID"))
    assert b"xinfo|stream" in fields(docs[b"xinfo"])[b"subcommands"] and b"client|id" in docs


def test_help_names_each_subcommand_and_each_one_is_known(servers):
    ours = servers[0]
    for name, row in rows(ours).items():
        if not row[9]:
            continue
        listed = {line.text.split()[0] for line in ours.ask(name, "help")[1:] if not line.text.startswith(" ")}
        assert listed == {sub[0].split(b"|")[1].decode().upper() for sub in row[9]}
        assert ours.ask(name, "HELP", "x") == Error(f"ERR wrong number of arguments for '{name.decode()}|help' command")
        # Too few words do no harm, and show whether the handler knows the subcommand.
        for sub in (sub for sub in row[9] if abs(sub[1]) > 2):
            assert "wrong number of arguments" in ours.ask(*sub[0].split(b"|")).text, sub[0]
    assert ours.ask("EVAL", "return redis.call('object', 'help')", 0) == ours.ask("OBJECT", "HELP")


def library(name, function):
    # The comment is long enough for Valkey to compress it.
    return f"#!lua name={name}\n-- {'x' * 200}\nredis.register_function('{function}', function() return '{name}' end)"


def test_libraries_move_to_and_from_valkey(servers):
    def names():
        ours, theirs = (sorted(fields(it)[b"library_name"] for it in server.ask("FUNCTION", "LIST")) for server in servers)
        assert ours == theirs
        return b" ".join(ours).decode()

    for origin in servers:
        agreed(servers, "FUNCTION", "FLUSH")
        empty = origin.ask("FUNCTION", "DUMP")
        for name in "a", "b":
            agreed(servers, "FUNCTION", "LOAD", library(name, name))
        payload = origin.ask("FUNCTION", "DUMP")
        agreed(servers, "FUNCTION", "DELETE", "a")
        assert agreed(servers, "FUNCTION", "RESTORE", payload) == Error("ERR Library b already exists")
        agreed(servers, "FUNCTION", "LOAD", library("c", "a"))
        assert agreed(servers, "FUNCTION", "RESTORE", payload, "REPLACE") == Error("ERR Function a already exists")
        assert names() == "b c"
        assert agreed(servers, "FUNCTION", "RESTORE", payload, "flush") == OK and names() == "a b"
        assert agreed(servers, "FUNCTION", "RESTORE", payload, "REPLACE") == OK
        assert agreed(servers, "FCALL", "a", 0) == b"a"
        agreed(servers, "FUNCTION", "STATS")
        agreed(servers, "SET", "key", "value")
        for words in [payload[:-1]], [""], [payload, "x"], [payload, "APPEND", "x"], [], [origin.ask("DUMP", "key")]:
            assert isinstance(agreed(servers, "FUNCTION", "RESTORE", *words), Error)
        assert agreed(servers, "FUNCTION", "RESTORE", empty, "FLUSH") == OK and names() == ""


def test_the_settings_of_cjson_work_as_in_valkey(servers):
    for script in JSON_SCRIPTS:
        agreed(servers, "EVAL", f"local j = cjson.new() {script}", 0)


def test_a_setting_of_cjson_ends_with_its_call(servers):
    ours, third = servers[0], "return cjson.encode(1/3)"
    with_setting = ("EVAL", f"cjson.encode_number_precision(2) {third}", 1, "key")
    assert ours.pipeline([with_setting, ("EVAL", third, 1, "key")]) == [b"0.33", b"0.33333333333333"]
    marked = "cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode(ARGV[1]))"
    assert ours.ask("EVAL", marked, 0, "[[],{}]") == b"[[],{}]"


@pytest.mark.full
def test_cluster_shards_names_the_tls_port_over_tls(cluster):
    def first_node(connection):
        return fields(fields(connection.ask("CLUSTER", "SHARDS")[0])[b"nodes"][0])

    (node,) = cluster.start()
    assert b"tls-port" not in first_node(cluster.connect())
    node.kill()
    cert, key = str(cluster.directory / "cert"), str(cluster.directory / "key")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    more = ["-addext", "basicConstraints=critical,CA:FALSE", "-out", cert, "-keyout", key]
    subprocess.run([*request.split(), *more], check=True, capture_output=True)
    url = f"https://127.0.0.1:{node.port}"
    node.flags |= {"--listen-client-urls": url, "--advertise-client-urls": url, "--cert-file": cert, "--key-file": key}
    node.start()

    def is_named():
        with suppress(OSError, IndexError, TypeError), closing(Connection(node.redis_port + 1)) as connection:
            connection.file.close()
            connection.socket = ssl.create_default_context(cafile=cert).wrap_socket(connection.socket, server_hostname="127.0.0.1")
            connection.file = connection.socket.makefile("rb")
            return first_node(connection).get(b"tls-port") == node.redis_port + 1
        return False

    cluster.until("the TLS port is named", is_named)
