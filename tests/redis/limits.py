#!/usr/bin/env python3
"""Sends Quorate's Redis API what is too much or malformed, and measures the memory that it takes.

tests/redis/limits.py target/release/quorate
"""

from __future__ import annotations

import argparse
import sys
import threading
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

from clusters import temporary_cluster
from wire import Connection, Error, Status, encode

# What the server may take: unread replies have at most 512 MiB.
MEMORY_MAX = 700 << 20
COMMANDS = 1_000_000
PIECE = 10_000
CLIENTS = 40


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the server")
    options = parser.parse_args()
    # What the transactions write stays in memory, so they have a server of their own.
    for checks in (
        (malformed, long_string, long_pipeline, silent_clients),
        (long_transaction, refused_watch, many_watched),
    ):
        with temporary_cluster(options.program) as cluster:
            port, _ = cluster.start_redis_api()
            for check in checks:
                check(port)
                memory = used_memory(port)
                print(f"{check.__name__}: {memory >> 20} MiB")
                if memory > MEMORY_MAX:
                    sys.exit(f"{check.__name__} took more than {MEMORY_MAX >> 20} MiB")


def used_memory(port: int) -> int:
    info = Connection(port).ask("INFO", "memory")
    assert isinstance(info, bytes)
    lines = dict(line.split(":") for line in info.decode().splitlines() if ":" in line)
    return int(lines["used_memory"])


def refused(port: int, request: bytes) -> None:
    """Expects one error, after which the server hangs up."""
    connection = Connection(port)
    connection.socket.sendall(request)
    reply = connection.read()
    assert isinstance(reply, Error) and "Protocol error" in reply.text, reply
    assert connection.file.read() == b""


def malformed(port: int) -> None:
    for request in (b"*1\r\n$x\r\n", b"*1\r\n+PING\r\n", b"*-5\r\n", b"*1\r\n$4\r\nPINGxx"):
        refused(port, request)


def long_string(port: int) -> None:
    refused(port, b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\n" % (600 << 20))


def long_pipeline(port: int) -> None:
    """Reads nothing before a million commands are sent, as many clients do."""
    connection = Connection(port)
    for _ in range(COMMANDS // PIECE):
        connection.socket.sendall(encode("INCR", "pipeline") * PIECE)
    assert used_memory(port) < MEMORY_MAX, "while the replies are unread"
    for number in range(1, COMMANDS + 1):
        assert connection.read() == number


def long_transaction(port: int) -> None:
    """A transaction is one entry of the log. One that no entry holds is refused, and the longest one is carried out."""
    connection = Connection(port)
    assert connection.ask("CONFIG", "SET", "proto-max-bulk-len", "16mb") == Status("OK")
    for count in (70, 59):
        assert connection.ask("MULTI") == Status("OK")
        replies = [connection.ask("SET", "transaction", b"x" * (1 << 20)) for _ in range(count)]
        errors = [reply.text for reply in replies if isinstance(reply, Error)]
        done = connection.ask("EXEC")
        if count > 60:
            assert len(errors) == 1 and "at most 60 MiB" in errors[0], errors
            assert isinstance(done, Error) and connection.ask("EXISTS", "transaction") == 0, done
        else:
            assert not errors and done == [Status("OK")] * count, done


def refused_watch(port: int) -> None:
    """A client that sends all in one go has not seen the refusal when it says `EXEC`."""
    connection = Connection(port)
    replies = [connection.ask("WATCH", f"{{long}}{number}" + "k" * 30_000) for number in range(2200)]
    assert isinstance(replies[-1], Error) and "at most 60 MiB" in replies[-1].text, replies[-1]
    for happens in (0, 1):
        assert connection.ask("MULTI") == Status("OK")
        connection.ask("SET", "{long}", "v")
        connection.ask("EXEC")
        assert connection.ask("EXISTS", "{long}") == happens


def many_watched(port: int) -> None:
    """With a time that grows with the square of their number, this would take minutes, and the connection would time out."""
    connection, keys = Connection(port), [f"{{watched}}{number}" for number in range(200_000)]
    assert connection.ask("WATCH", *keys) == Status("OK")
    for key in keys[:PIECE]:
        assert connection.ask("WATCH", key) == Status("OK")
    assert Connection(port).ask("SET", keys[-1], "v") == Status("OK")
    assert connection.ask("MULTI") == Status("OK")
    assert connection.ask("SET", keys[0], "v") == Status("QUEUED")
    connection.ask("EXEC")
    assert connection.ask("EXISTS", keys[0]) == 0


def silent_clients(port: int) -> None:
    """Clients ask for a long string again and again, and never read."""
    writer = Connection(port)
    assert writer.ask("SET", "long", b"x" * (1 << 20)) == Status("OK")

    def ask() -> None:
        connection = Connection(port)
        connection.socket.settimeout(2)
        try:
            while True:
                connection.socket.sendall(encode("GET", "long") * 10)
        except (TimeoutError, ConnectionError):
            pass
        finally:
            # Before it goes, the server's memory has been at its height.
            peaks.append(used_memory(port))
            connection.socket.close()

    peaks: list[int] = []
    clients = [threading.Thread(target=ask) for _ in range(CLIENTS)]
    for client in clients:
        client.start()
    for client in clients:
        client.join()
    print(f"{CLIENTS} clients that never read: {max(peaks) >> 20} MiB")
    assert max(peaks) < MEMORY_MAX, f"more than {MEMORY_MAX >> 20} MiB"


if __name__ == "__main__":
    main()
