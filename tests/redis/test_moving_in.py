"""`quorate redis follow` gets through every write command of its source, and odd keys can be skipped."""

from __future__ import annotations

import re
import shlex
import signal
import subprocess
from contextlib import closing, contextmanager

import pytest
from clusters import FOUR_SHARDS, Cluster
from migration import assert_same, contents, library
from nodes import WITHIN_S
from wire import Connection, Error

SKIP = "--skip-unsupported-keys"
LONG_KEY = "k" * 40_000
# A member that is too long for a payload, and arguments of `SETRANGE` that make too long a string.
ADD_ODD_MEMBER = "redis.call('SADD', KEYS[1], string.rep(string.rep('m', 2^20), 128))"
FAR = "140000000 x"

# The keys have no tags, so a command on several keys needs several slots.
COMMON = """
SET old 1; FLUSHDB; SET old 1; FLUSHALL; SET a 1 NX GET; SET a 2 IFEQ 1 GET EX 9000; SET a 3 XX KEEPTTL; APPEND a 0; INCR n; DECR n
INCRBY n 5; DECRBY n 2; INCRBYFLOAT float 0.25; SETRANGE b 2 x; SETNX c 1; GETSET c 2; SETEX d 9000 1; PSETEX e 9000000 1
MSET f 1 g 2; MSETNX h 1 i 2; MSETEX 2 j 1 k 2 NX EX 9000; GETDEL f; GETEX g PX 9000000; GETEX j PERSIST; DEL h; UNLINK i
EXPIRE b 9000; PEXPIRE b 9900000 GT; EXPIREAT c 4000000000; PEXPIREAT n 4000000000000 NX; PERSIST n
RENAME d renamed; RENAMENX e renamed2; COPY a copied; COPY a copied DB 2; MOVE k 3; SWAPDB 2 3
SETBIT bits 100 1; BITFIELD bits INCRBY u8 0 7; BITOP XOR xor bits a; PFADD p 1 2; PFADD q 3; PFMERGE merged p q; PFCOUNT p
RPUSH l 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16; LPUSH l 0; LPUSHX l 20; RPUSHX l 21; LINSERT l BEFORE 5 22; LSET l 1 23; LREM l 0 7
LPOP l; RPOP l; BLPOP l 0; BRPOP l 0; LMPOP 1 l LEFT; BLMPOP 0 1 l RIGHT COUNT 2; LMOVE l m LEFT LEFT; BLMOVE l m LEFT RIGHT 0
RPOPLPUSH l m; BRPOPLPUSH l m 0; LTRIM l 0 3; MSET w3 9 w4 8; SORT l BY w* STORE sorted
SADD s 1 2 3 4 5 6 7; SREM s 1; SMOVE s t 2; SPOP s; SPOP s 2; SUNIONSTORE union s t; SINTERSTORE inter s union; SDIFFSTORE diff union s
ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k 12 l 13 m; ZINCRBY z 0.5 g; ZREM z a; ZPOPMIN z; ZPOPMAX z; BZPOPMIN z 0
BZPOPMAX z 0; ZMPOP 1 z MIN; BZMPOP 0 1 z MAX; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 10 10; ZADD names 0 a 0 b
ZREMRANGEBYLEX names - [a; ZUNIONSTORE zu 2 z s WEIGHTS 2 3; ZINTERSTORE zi 2 z zu; ZDIFFSTORE zd 2 zu z; ZRANGESTORE zr z 0 1
GEOADD geo 13 38 a 15 37 b; GEORADIUS geo 15 37 300 km STORE g1; GEORADIUSBYMEMBER geo a 1 km STORE g2
GEOSEARCHSTORE g3 geo FROMMEMBER a BYRADIUS 300 km
HSET hash a 1 b 2 c 3 d 4 e 5; HMSET hash f 6; HSETNX hash g 7; HDEL hash g; HEXPIRE hash 9000 NX FIELDS 1 a; HINCRBY hash a 1
HPEXPIRE hash 9000000 FIELDS 2 b c; HINCRBYFLOAT hash b 0.5; HPERSIST hash FIELDS 1 c; HEXPIREAT hash 4000000000 FIELDS 1 d
HPEXPIREAT hash 4000000000000 FIELDS 1 e; HGETDEL hash FIELDS 1 f; HGETEX hash EX 9900 FIELDS 1 d; HSETEX hash FNX EX 9000 FIELDS 1 h 8
XADD x MAXLEN ~ 2 LIMIT 100 1 f v; XADD x MINID ~ 1 LIMIT 100 2 f v; XADD x 3-* f v; XADD x NOMKSTREAM 4 f v; XADD x * f v
XADD y 1 f v; XTRIM y MINID ~ 5 LIMIT 100; XTRIM x MAXLEN 4; XSETID y 9-9 ENTRIESADDED 5; XGROUP CREATE x g 0; XGROUP CREATE x h $
XGROUP SETID x h 0; XGROUP DESTROY x h; XGROUP CREATECONSUMER x g gone; XGROUP DELCONSUMER x g gone
XREADGROUP GROUP g c STREAMS x >; XACK x g 2; XDEL x 3; XCLAIM x g d 0 4; XAUTOCLAIM x g e 0 0 COUNT 2
"""
# Each source with its own commands, and the write commands that are not tried. `MIGRATE` is replicated as `DEL`.
NOT_TRIED = {"migrate", "pfdebug"}
VALKEY = "SET v 1; DELIFEQ v 1; HSETEX hash XX KEEPTTL FIELDS 1 a 9", {"cluster|flushslot"}
REDIS_8 = (
    """
    SET v 1 IFNE 2; SET v w IFDNE 0000000000000000; SET v 2 IFDEQ aceee8f5de193e29; DELEX v IFNE 1; DELEX float; INCREX r BYINT 5 EX 9000
    BITOP DIFF b1 bits a; BITOP DIFF1 b2 bits a; BITOP ANDOR b3 bits a; BITOP ONE {bits}4 bits; ZUNIONSTORE zc 2 z zu AGGREGATE COUNT
    HSETEX hash FIELDS 1 i 9 EX 9000; HPEXPIREAT hash 4000000000001 FIELDS 1 e GT
    XADD r8 KEEPREF 1 f v; XADD r8 2 f v; XADD r8 3 f v; XADD r8 4 f v; XADD r8 5 f v; XADD r8 6 f v; XGROUP CREATE r8 g 0
    XREADGROUP GROUP g c COUNT 5 STREAMS r8 >; XACKDEL r8 g ACKED IDS 1 2; XACK r8 g 3; XTRIM r8 MAXLEN ~ 1 LIMIT 500 ACKED
    XDELEX r8 DELREF IDS 1 4; XADD r8 DELREF MAXLEN 3 7 f v; XNACK r8 g SILENT IDS 1 5; XREADGROUP GROUP g d CLAIM 0 STREAMS r8 >
    XCFGSET r8 IDMP-DURATION 50; XADD r8 IDMP p i * f v; XADD r8 IDMPAUTO p MAXLEN ~ 9 * f v; XIDMPRECORD r8 p j 7-0
    """,
    {"trimslots"},
)
# Commands on types that Quorate does not have.
FOREIGN = "ARSET array 0 a 5 1.5 9 7; ARINSERT array text; ARMSET array 3 x; ARRING ring 3 a; ARSEEK array 2; ARDEL array 3"
FOREIGN += "; ARDELRANGE array 20 30; VADD vectors VALUES 2 1 0 a; VADD vectors VALUES 2 0 1 b; VSETATTR vectors a {}; VREM vectors b"


@pytest.fixture(scope="module")
def shared(binary, tmp_path_factory):
    with closing(Cluster(binary, tmp_path_factory.mktemp("moving-in"))) as cluster:
        cluster.start(1, FOUR_SHARDS)
        yield cluster


@pytest.fixture
def cluster(shared, tmp_path):
    """The module's cluster without keys and libraries. The sources of a test get their own directory."""
    send(shared.connect(), requests("FLUSHALL; FUNCTION FLUSH"))
    with closing(Cluster(shared.binary, tmp_path)) as own:
        own.nodes = shared.nodes
        yield own


def requests(text):
    return [shlex.split(request) for request in re.split("[;\n]", text.strip())]


def send(source, commands):
    for words, reply in zip(commands, source.pipeline(commands), strict=True):
        assert not isinstance(reply, Error), (words, reply)


def everything(server):
    """The keys of the databases in use. The cached count of a HyperLogLog is left out."""
    found = {}
    for database in 3, 2, 0:
        server.ask("SELECT", database)
        for key, (deadline, value) in contents(server).items():
            if key in (b"p", b"q", b"merged"):
                value = server.ask("PFCOUNT", key)
            found[b"%d %s" % (database, key)] = deadline, value
    return found, sorted(map(repr, server.ask("FUNCTION", "LIST", "WITHCODE")))


def command(cluster, *words):
    return [cluster.binary, "redis", *words, "--to", f"127.0.0.1:{cluster.nodes[0].redis_port}"]


@contextmanager
def following(cluster, port, *options):
    """Follows a source from when its snapshot is imported. The list gets the exit code and the output."""
    log, ended = cluster.directory / "follow.log", []
    with closing(Connection(port)) as source:
        source.ask("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    with log.open("wb") as output:
        follower = subprocess.Popen(command(cluster, "follow", f"127.0.0.1:{port}", *options), stdout=output, stderr=output)
    try:
        cluster.until("the snapshot is imported", lambda: "lag: " in log.read_text() or follower.poll() is not None)
        yield ended
        follower.send_signal(signal.SIGINT)
        ended += [follower.wait(WITHIN_S), log.read_text()]
    finally:
        follower.kill()
        follower.wait()


@pytest.mark.parametrize("name", ["valkey", pytest.param("redis_8", marks=pytest.mark.full)])
def test_every_write_command_arrives(cluster, name):
    port = getattr(cluster, f"start_{name}")()
    own, not_tried = VALKEY if name == "valkey" else REDIS_8
    with closing(Connection(port)) as source:
        send(source, [("FUNCTION", "LOAD", library("saved"))])
        libraries, payload = source.ask("FUNCTION", "DUMP"), source.ask("DUMP", "ready")
        commands = [*requests(COMMON), *requests(own), ("RESTORE", "r1", 0, payload), ("RESTORE-ASKING", "r2", 9_000_000, payload)]
        commands += [("FUNCTION", "LOAD", library("flushed")), ("FUNCTION", "FLUSH"), ("FUNCTION", "RESTORE", libraries)]
        commands += [("FUNCTION", "LOAD", library("deleted")), ("FUNCTION", "DELETE", "deleted")]
        with following(cluster, port) as ended:
            send(source, commands)
        assert ended[0] == 0, ended[1]
        (ours, our_libraries), (theirs, their_libraries) = everything(cluster.connect()), everything(source)
        assert_same(ours, theirs)
        assert our_libraries == their_libraries

        writes = {it.decode().lower() for it in source.ask("COMMAND", "LIST", "FILTERBY", "ACLCAT", "write")}
        tried = {"|".join(words[:length]).lower() for words in commands + requests(FOREIGN) for length in (1, 2)}
        assert writes - tried == NOT_TRIED | not_tried


def test_long_names_arrive_and_leave(cluster):
    port, ours = cluster.start_valkey(), cluster.connect()
    one, other = LONG_KEY + "1", LONG_KEY + "2"
    with closing(Connection(port)) as source:
        send(source, requests(f"FLUSHALL; SET {one} 1; SADD {other} {one} {other}; HSET hash {one} 1; ZADD jobs 0 {other} 0 {one}"))
        with following(cluster, port) as ended:
            send(source, requests(f"RENAME {one} {one}3; SREM {other} {one}; HEXPIREAT hash 4000000000 FIELDS 1 {one}"))
        assert ended[0] == 0, ended[1]
        expected = contents(source)
        assert_same(contents(ours), expected)
        send(source, [("FLUSHALL",), *(("RESTORE", key, 0, ours.ask("DUMP", key)) for key in expected)])
        assert_same(contents(source), expected)


@pytest.mark.full
def test_an_odd_key_is_named_and_can_be_skipped(cluster):
    port, ours = cluster.start_valkey(), cluster.connect()
    with closing(Connection(port)) as source:
        send(source, [("FLUSHALL",), ("EVAL", ADD_ODD_MEMBER, 1, "odd"), ("COPY", "odd", "healed")])
        send(source, [("SET", "fine", 1), ("SET", "overwritten", 1), ("SAVE",)])
        file = str(cluster.directory / "dump.rdb")
        done = subprocess.run(command(cluster, "import", file), capture_output=True, text=True, check=False)
        assert done.returncode == 1 and ours.ask("DBSIZE") == 0
        assert all(part in done.stderr for part in ("2 keys", "key `odd`: an element has more", SKIP)), done.stderr
        done = subprocess.run(command(cluster, "import", file, SKIP), capture_output=True, text=True, check=True)
        assert done.stdout.count("skipped: key") == 2 and sorted(ours.ask("KEYS", "*")) == [b"fine", b"overwritten"]

        ours.ask("FLUSHALL")
        with following(cluster, port, SKIP) as ended:
            send(source, requests("SADD odd 1; SUNIONSTORE overwritten odd; SADD overwritten 2; DEL healed; SADD healed 1; INCR fine"))
            send(source, requests("SORT healed BY od* STORE sorted"))
            send(source, [("MOVE", "odd", 1), ("SELECT", 1), ("SADD", "odd", 2)])
        assert ended[0] == 0, ended[1]
        assert re.findall("missing: key (.*?):", ended[1]) == ["`odd`", "`overwritten`", "`sorted`", "`odd` in database 1"]
        assert contents(ours) == {b"fine": (-1, b"2"), b"healed": (-1, [b"1"])}
        assert ours.pipeline([("SELECT", 1), ("DBSIZE",)])[1] == 0


def test_a_key_is_skipped_if_its_command_is_refused_when_it_runs(cluster):
    port, ours = cluster.start_valkey(), cluster.connect()
    # The commands of a transaction wait together, so the later ones are queued before the first is refused.
    text = f"""
    MULTI; INCR {{a}}n; SET {{a}}odd 1; SETRANGE {{a}}odd {FAR}; INCR {{a}}n; SETRANGE {{a}}odd 0 g; COPY {{a}}odd {{a}}copy
    SETRANGE {{a}}healed {FAR}; DEL {{a}}healed; SADD {{a}}healed 1; SETRANGE {{a}}set {FAR}; SET {{a}}set 1; COPY {{a}}odd far
    INCR {{a}}n; SETRANGE flushed {FAR}; SWAPDB 0 1; SWAPDB 0 1; EXEC; SETRANGE {{a}}odd 0 h; DEL flushed; INCR {{a}}n
    """
    with closing(Connection(port)) as source:
        send(source, [("FLUSHALL",), ("CONFIG", "SET", "proto-max-bulk-len", "512mb")])
        with following(cluster, port, SKIP) as ended:
            send(source, requests(text))
        assert ended[0] == 0, ended[1]
        assert re.findall("missing: key `(.*?)`", ended[1]) == ["far", "{a}copy", "{a}odd"], ended[1]
        assert contents(ours) == {b"{a}n": (-1, b"4"), b"{a}healed": (-1, [b"1"]), b"{a}set": (-1, b"1")}


@pytest.mark.full
def test_the_types_of_redis_8_are_skipped_and_its_streams_arrive(cluster):
    port, ours = cluster.start_redis_8(), cluster.connect()
    with closing(Connection(port)) as source:
        send(source, requests(f"FLUSHALL; {FOREIGN}; XADD s 1 f v; XGROUP CREATE s g $; XNACK s g FAIL IDS 1 1 FORCE RETRYCOUNT 4"))
        with following(cluster, port) as ended:
            pass
        assert ended[0] == 1 and "key `array`: it has an array" in ended[1] and "module type vectorset" in ended[1], ended[1]
        with following(cluster, port, SKIP) as ended:
            send(source, [*requests(FOREIGN.replace("vectors", "later")), ("RESTORE", "copy", 0, source.ask("DUMP", "vectors"))])
        assert ended[0] == 0, ended[1]
        assert re.findall("missing: key `(.*?)`", ended[1]) == ["array", "copy", "later", "ring", "vectors"]
        assert ours.ask("KEYS", "*") == [b"s"]
        assert [(it[0], it[1], it[3]) for it in ours.ask("XPENDING", "s", "g", "-", "+", 9)] == [(b"1-0", b"", 4)]


@pytest.mark.full
def test_no_other_key_is_given_up_for_a_command_that_writes_too_much(cluster):
    port = cluster.start_valkey()
    text = "MULTI; SET {a}fine 1; SETBIT {a}bits 2200000000 1; BITOP NOT {a}not {a}bits; EXEC"
    with closing(Connection(port, WITHIN_S)) as source:
        source.ask("FLUSHALL")
        with following(cluster, port, SKIP) as ended:
            send(source, requests(text))
    assert "key `{a}fine`" not in ended[1], ended[1]
