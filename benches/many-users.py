#!/usr/bin/env python3
"""Measures a node's CPU time for adding users with grants, and Consul tokens: benches/many-users.py BINARY [COUNT ...]"""

import argparse
import json
import os
import sys
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path

sys.dont_write_bytecode = True
ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tools"), str(ROOT / "tests/harness")]
from clusters import temporary_cluster

KINDS = "etcd", "redis", "topic", "service"


def measure(binary: str, count: int) -> list[float]:
    """The CPU seconds for so many users, and then for so many tokens."""
    with temporary_cluster(binary) as cluster:
        [node] = cluster.start(1, ["--redis", "--redis-shards=1", "--consul", "--bcrypt-cost=4"])
        connection, headers = HTTPConnection("127.0.0.1", node.port), {"X-Consul-Token": "root:secret"}

        def send(path: str, **body: object) -> bytes:
            connection.request("POST" if path.startswith("/v3") else "PUT", path, json.dumps(body), headers)
            response = connection.getresponse()
            answer = response.read()
            assert response.status == 200, answer
            return answer

        def cpu_s() -> float:
            fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
            return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

        def add_user(name: str) -> None:
            send("/v3/auth/user/add", name=name, options={"no_password": True})
            grants = [{"kind": kind, "name": name, "rights": "read"} for kind in KINDS]
            send("/v3/users/change", user=name, action=1, grants=grants)

        def timed(add: Callable[[str], object]) -> float:
            before = cpu_s()
            for number in range(count):
                add(f"name-{number}")
            return cpu_s() - before

        send("/v3/auth/user/add", name="root", password="secret")
        send("/v3/auth/user/grant", user="root", role="root")
        send("/v3/auth/enable")
        headers["Authorization"] = json.loads(send("/v3/auth/authenticate", name="root", password="secret"))["token"]
        return [timed(add_user), timed(lambda name: send("/v1/acl/token", Description=name))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("counts", nargs="*", type=int, default=[500, 5000])
    arguments = parser.parse_args()
    print("count  CPU s for users  CPU s for tokens")
    for count in arguments.counts:
        users, tokens = measure(arguments.binary, count)
        print(f"{count:5}  {users:15.2f}  {tokens:16.2f}", flush=True)


if __name__ == "__main__":
    main()
