"""Nodes with TLS, and a client that shows one credential to each API.

Each user has grants on its own name only. So an answer tells as which user a credential has logged in.
"""

from __future__ import annotations

import json
import shutil
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from http.client import HTTPException, HTTPSConnection
from typing import Any, NamedTuple

import kafka_connection
import wire
from clusters import Cluster, node_ports
from kafka_connection import SECRET
from nodes import KAFKA_PORT_OFFSET, WITHIN_S, Node
from restoring import b64

ALL_APIS = ("--redis", "--redis-shards=1", "--consul", "--kafka", f"--kafka-port-offset={KAFKA_PORT_OFFSET}")
NO_SUCH_TOPIC = 3


class Credential(NamedTuple):
    # The name X of the files client-X.pem and client-X.key.
    certificate: str = ""
    password: str = ""
    token: str = ""


class TlsCluster:
    def __init__(self, cluster: Cluster, count: int, flags: Sequence[str], program: str = "") -> None:
        """Starts the nodes, with `program` if it is another than the binary under test. Clients may show a certificate."""
        self.cluster, self.certs = cluster, cluster.directory / "certs"
        self.cert("authority")
        nodes = cluster.launch(node_ports(count), ["--bcrypt-cost=4", "--client-cert-auth", "--client-cert-optional", *flags])
        for node in nodes:
            node.kill()
            shutil.rmtree(node.flags["--data-dir"], ignore_errors=True)
            self.cert("node", node.name, "127.0.0.1")
            node.flags = {flag: value.replace("http://", "https://") for flag, value in node.flags.items()}
            for prefix, stem, authority in ("--", "node", "ca"), ("--peer-", "peer", "ca-peer"):
                node.flags[f"{prefix}cert-file"] = f"{self.certs}/{stem}-{node.name}.pem"
                node.flags[f"{prefix}key-file"] = f"{self.certs}/{stem}-{node.name}.key"
                node.flags[f"{prefix}trusted-ca-file"] = f"{self.certs}/{authority}.pem"
            node.program = program or node.program
        for node in nodes:
            node.start()
        self.nodes, self.login = nodes, [f"--user=root:{SECRET}"]
        self.await_ready()
        if not program:
            self.await_level()

    def await_ready(self) -> None:
        self.cluster.until("the nodes are ready", lambda: all(self.request(it, Credential(), "/readyz") == 200 for it in self.nodes))

    def await_level(self) -> None:
        self.cluster.until("the cluster has level 21", lambda: "is not revoked" in self.attempt("cert revoke --undo --serial 00").stderr)

    def restart(self, node: Node, program: str = "") -> None:
        node.kill()
        node.program = program or node.program
        node.start()
        self.await_ready()

    def cert(self, *words: str) -> str:
        return subprocess.check_output([self.cluster.binary, "cert", *words], cwd=self.cluster.directory, text=True)

    def openssl_certificate(self, name: str, subject: str, uri: str = "") -> None:
        words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA ca.pem -CAkey ca.key"
        words += f" -subj {subject} -out client-{name}.pem -keyout client-{name}.key -addext basicConstraints=CA:FALSE"
        words += f" -addext subjectAltName=critical,URI:{uri}" if uri else ""
        subprocess.run(words.split(), cwd=self.certs, check=True, capture_output=True)

    def attempt(self, line: str, node: Node | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command as root."""
        port = (node or self.nodes[0]).port
        flags = [f"--endpoints=https://127.0.0.1:{port}", "--cacert=certs/ca.pem", f"--timeout={WITHIN_S}", *self.login]
        command = [self.cluster.binary, *line.split(), *flags]
        return subprocess.run(command, cwd=self.cluster.directory, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def do(self, line: str, code: int = 0, node: Node | None = None) -> str:
        done = self.attempt(line, node)
        assert done.returncode == code, done
        return done.stdout if "--json" in line else done.stdout + done.stderr

    def revoke(self, words: str) -> str:
        """Repeats `cert revoke` while a member is too slow to confirm it."""
        runs: list[subprocess.CompletedProcess[str]] = []

        def is_confirmed() -> bool:
            runs.append(self.attempt(f"cert revoke {words}"))
            return "did not confirm" not in runs[-1].stderr

        self.cluster.until("the members confirm the revocation", is_confirmed)
        assert runs[-1].returncode == 0, runs[-1]
        return runs[-1].stdout + runs[-1].stderr

    def add_users(self, users: Iterable[str], kinds: Sequence[str] = ("etcd-key", "redis", "topic", "consul-key")) -> None:
        """Adds root and these users, and enables authentication."""
        login, self.login = self.login, []
        self.do(f"user add root:{SECRET}")
        for user in users:
            self.do(f"user add {user}:{SECRET}")
            self.do(f"grant {user} " + " ".join(f"--{kind}={user}" for kind in kinds))
        self.do("auth enable")
        self.login = login

    def context(self, credential: Credential) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.certs / "ca.pem")
        if name := credential.certificate:
            context.load_cert_chain(self.certs / f"client-{name}.pem", self.certs / f"client-{name}.key")
        return context

    def https(self, node: Node, credential: Credential) -> HTTPSConnection:
        connection = HTTPSConnection("127.0.0.1", node.port, timeout=WITHIN_S, context=self.context(credential))
        return self.cluster.cleanup.enter_context(closing(connection))

    def request(self, node: Node, credential: Credential, path: str, body: object = None, token: str = "") -> int:
        """The status of one request; 0 if the connection fails."""
        with suppress(OSError, HTTPException), closing(self.https(node, credential)) as connection:
            return send(connection, path, body, token).status
        return 0

    def redis(self, node: Node, credential: Credential, user: str) -> wire.Connection:
        connection = self.cluster.cleanup.enter_context(closing(wire.Connection(node.redis_port, WITHIN_S, self.context(credential))))
        if credential.password or credential.token:
            connection.ask("AUTH", user if credential.password else "default", credential.password or credential.token)
        return connection

    def kafka(self, node: Node, credential: Credential, user: str) -> kafka_connection.Connection:
        connection = self.cluster.cleanup.enter_context(closing(kafka_connection.Connection(node.kafka_port, tls=self.context(credential))))
        if credential.password or credential.token:
            connection.log_in(user if credential.password else "default", credential.password or credential.token)
        return connection

    def websocket(self, node: Node, credential: Credential) -> ssl.SSLSocket:
        plain = socket.create_connection(("127.0.0.1", node.port), WITHIN_S)
        connection = self.cluster.cleanup.enter_context(self.context(credential).wrap_socket(plain, server_hostname="127.0.0.1"))
        head = "host: 127.0.0.1\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: "
        connection.sendall(f"GET /v3/watch HTTP/1.1\r\n{head}{'A' * 22}==\r\n\r\n".encode())
        assert b" 101 " in connection.recv(4096)
        return connection

    def watch(self, node: Node, credential: Credential, key: str) -> Any:
        """The lines of a watch that has begun."""
        response = send(self.https(node, credential), "/v3/watch", {"create_request": {"key": b64(key)}}, credential.token)
        assert b"canceled" not in response.readline()
        return response

    def probes(self, node: Node, credential: Credential, user: str) -> dict[str, Callable[[], bool]]:
        """For each API, whether a new connection with the credential may use the user's name."""

        def etcd() -> bool:
            token = credential.token
            if secret := credential.password or credential.token:
                login = {"name": user if credential.password else "default", "password": secret}
                token = json.load(send(self.https(node, credential), "/v3/auth/authenticate", login)).get("token", "refused")
            return self.request(node, credential, "/v3/kv/range", {"key": b64(user)}, token) == 200

        def consul() -> bool:
            token = f"{user}:{credential.password}" if credential.password else credential.token
            return self.request(node, credential, f"/v1/kv/{user}", None, token) == 404

        def safely(probe: Callable[[], bool]) -> Callable[[], bool]:
            def is_served() -> bool:
                with suppress(OSError, HTTPException):
                    return probe()
                return False

            return is_served

        probes: dict[str, Callable[[], bool]] = {"etcd": etcd}
        if "--redis" in node.arguments:
            probes |= {
                "consul": consul,
                "redis": lambda: self.redis(node, credential, user).ask("GET", user) is None,
                "kafka": lambda: may_see(self.kafka(node, credential, user), user),
            }
        if not credential.password:
            keys = {"key": b64(user), "range_end": ""}
            probes["console"] = lambda: self.request(node, credential, "/console/api/etcd/keys", keys, credential.token) == 200
        return {api: safely(probe) for api, probe in probes.items()}

    def expect(self, credential: Credential, user: str, is_served: bool, why: str = "") -> None:
        """Checks all APIs of all nodes. A busy host may delay a login, but nothing may let a wrong one in."""
        for node in self.nodes:
            for api, probe in self.probes(node, credential, user).items():
                if is_served:
                    self.cluster.until(f"{api} of {node.name} serves {user}: {why}", probe)
                else:
                    assert not probe(), f"{api} of {node.name} serves {user}: {why}"


def send(connection: HTTPSConnection, path: str, body: object = None, token: str = "") -> Any:
    headers = {"authorization": f"Bearer {token}"} if token else {}
    connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body), headers)
    return connection.getresponse()


def may_see(connection: kafka_connection.Connection, topic: str) -> bool:
    answer = connection.ask("Metadata", 4, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
    return bool(answer["Topics"][0]["ErrorCode"] == NO_SUCH_TOPIC)


def has_ended(read: Callable[[], object]) -> bool:
    """Whether a read finds its connection closed. A connection that stays open raises a timeout."""
    try:
        return not read()
    except (ConnectionError, ssl.SSLError, HTTPException):
        return True
