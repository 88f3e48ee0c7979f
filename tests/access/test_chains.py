"""Which certificates may sign others, until when, and that each connection's certificate is verified."""

import shutil
import socket
import ssl
import subprocess
from contextlib import suppress

import pytest
from clusters import node_ports
from host_agents import HostAgent
from nodes import WITHIN_S, wait_until
from restoring import at, run

AUTHORITY = "basicConstraints=critical,CA:TRUE"
NO_AUTHORITY = "basicConstraints=critical,CA:FALSE"
SIGNS_NO_CERTIFICATES = "keyUsage=critical,digitalSignature,cRLSign"
OWN_HOST = "subjectAltName=IP:127.0.0.1"


class Certificates:
    """Makes NAME.key, and NAME.pem with the whole chain."""

    def __init__(self, directory):
        self.directory = directory

    def make(self, name, issuer, *extensions):
        words = [
            "openssl",
            "req",
            "-x509",
            "-config",
            "/dev/null",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
        ]
        words += ["-subj", f"/CN={name}", "-keyout", self.key(name), "-out", self.pem(name)]
        words += ["-CA", self.pem(issuer), "-CAkey", self.key(issuer)] if issuer else []
        subprocess.run(
            [*words, *(word for it in extensions for word in ("-addext", it))], check=True, capture_output=True
        )
        return self.join(name, name, issuer) if issuer else name

    def expired(self, authority):
        """Makes a copy of an authority's certificate that expired yesterday."""
        name = f"expired-{authority}"
        words = "openssl", "x509", "-in", self.pem(authority), "-key", self.key(authority), "-days", "-1", "-out", self.pem(name)
        subprocess.run(words, check=True, capture_output=True)
        return name

    def join(self, name, *parts):
        self.pem(name).write_text("".join(self.pem(it).read_text() for it in parts))
        return name

    def pem(self, name):
        return self.directory / f"{name}.pem"

    def key(self, name):
        return self.directory / f"{name}.key"

    def client(self, name):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(self.pem(name), self.key(name))
        return context

    def start_node(self, cluster, own, trusted, *more):
        flags = [
            *more,
            f"--cert-file={self.pem(own)}",
            f"--key-file={self.key(own)}",
            f"--trusted-ca-file={self.pem(trusted)}",
        ]
        node = cluster.prepare(arguments=flags)
        node.flags |= {
            name: url.replace("http:", "https:") for name, url in node.flags.items() if name.endswith("client-urls")
        }
        node.start()
        return node


def served_session(node, context, session=None):
    """The session of a connection that the node has served, and whether it was resumed; None after a refusal."""
    with (
        suppress(OSError),
        socket.create_connection(("127.0.0.1", node.port), WITHIN_S) as plain,
        context.wrap_socket(plain, session=session) as connection,
    ):
        connection.sendall(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        if connection.recv(100).startswith(b"HTTP/1.1 200"):
            return connection.session, connection.session_reused
    return None


def test_a_certificate_that_must_not_sign_vouches_for_no_other(cluster):
    files = Certificates(cluster.directory)
    root, pinned = files.make("root", None, AUTHORITY), files.make("pinned", None, NO_AUTHORITY)
    idle_root = files.make("idle-root", None, AUTHORITY, SIGNS_NO_CERTIFICATES)
    # Older tools give an authority no extension for that.
    plain_root = files.make("plain-root", None, OWN_HOST)
    limit = "nameConstraints=critical,permitted;IP:127.0.0.0/255.0.0.0"
    signs = {
        root: True,
        plain_root: True,
        files.make("usual", root, AUTHORITY, "keyUsage=critical,keyCertSign"): True,
        files.make("limited", root, AUTHORITY, limit): True,
        pinned: False,
        idle_root: False,
        files.make("idle", root, AUTHORITY, SIGNS_NO_CERTIFICATES): False,
        files.make("idle-and-limited", root, AUTHORITY, limit, SIGNS_NO_CERTIFICATES): False,
    }
    trusted = files.join("trusted", root, plain_root, pinned, idle_root)
    node = files.start_node(cluster, files.make("server", "idle", NO_AUTHORITY, OWN_HOST), trusted)
    wait_until([node], "the pinned certificate is accepted", lambda: bool(served_session(node, files.client(pinned))))

    # A client's certificate that may sign others takes another path through the verifier.
    for kind, issuers in (NO_AUTHORITY, signs), (AUTHORITY, (root, pinned, idle_root)):
        served = {
            it: bool(served_session(node, files.client(files.make("client", it, kind, OWN_HOST)))) for it in issuers
        }
        assert served == {it: signs[it] for it in issuers}

    login = f"--cert={files.pem(pinned)}", f"--key={files.key(pinned)}", f"--cacert={files.pem(root)}"
    refusal = run(cluster, "get", "key", f"--endpoints=https://127.0.0.1:{node.port}", f"--timeout={WITHIN_S}", *login, code=1)
    assert "no trusted authority has signed" in refusal.stderr


def test_an_expired_authority_vouches_for_no_certificate_until_it_is_renewed(cluster):
    files = Certificates(cluster.directory)
    old, other = files.make("old", None, AUTHORITY), files.make("other", None, AUTHORITY)
    own = files.make("own", other, NO_AUTHORITY, OWN_HOST)
    clients = [
        files.make("direct", old, NO_AUTHORITY),
        files.make("indirect", files.make("between", old, AUTHORITY), NO_AUTHORITY),
        files.make("signing", old, AUTHORITY),
    ]
    node = files.start_node(cluster, own, files.join("trusted", files.expired(old), other))
    wait_until([node], "the other authority counts", lambda: bool(served_session(node, files.client(own))))
    assert not any(served_session(node, files.client(it)) for it in clients)
    node.await_output("its authority has expired")

    files.join("trusted", files.expired(old), old)
    wait_until([node], "the renewed authority counts", lambda: all(served_session(node, files.client(it)) for it in clients))


def test_an_upgraded_agent_trusts_an_expired_authority_until_it_adopts_its_settings(cluster):
    files = Certificates(cluster.directory)
    root = files.make("root", None, AUTHORITY)
    own, trusted = files.make("own", root, NO_AUTHORITY, OWN_HOST), files.join("trusted", files.expired(root))
    node = files.start_node(cluster, own, root, "--consul")
    agent = HostAgent(cluster, "a", f"--cacert={files.pem(trusted)}", f"--cert={files.pem(own)}", f"--key={files.key(own)}")
    agent.endpoints = [f"https://127.0.0.1:{node.port}"]
    # The directory of an earlier release.
    agent.data_dir.mkdir()
    (agent.data_dir / "registrations.json").write_text("[]")
    agent.start().api.put("kv/key", b"value")
    agent.stop()

    agent.flags.append("--adopt-settings")
    agent.launch()
    wait_until([node], "the agent answers", lambda: agent.api.call("GET", "kv/key").status != 0)
    assert agent.api.call("GET", "kv/key").status == 500
    wait_until([node], "the agent names the cause", lambda: "its authority has expired" in agent.log.read_text())
    files.join(trusted, root)
    wait_until([node], "the renewed authority counts", lambda: agent.api.call("GET", "kv/key?raw").body == b"value")


@pytest.mark.full
def test_an_upgraded_cluster_trusts_its_expired_authority_until_it_adopts_the_change(cluster, last_release):
    files, ports = Certificates(cluster.directory), node_ports(3)
    root = files.make("root", None, AUTHORITY)
    own, trusted = files.make("own", root, NO_AUTHORITY, OWN_HOST), files.join("trusted", files.expired(root))
    flags = {"cert": files.pem(own), "key": files.key(own), "trusted-ca": files.pem(trusted)}
    arguments = [f"--peer-{name}-file={path}" for name, path in flags.items()]
    for index in range(3):
        node = cluster.prepare(ports, arguments, index=index)
        node.flags |= {name: url.replace("http:", "https:") for name, url in node.flags.items() if "peer" in name or "cluster" in name}
        node.program = last_release
        cluster.add(node)
    first, _, last = cluster.nodes
    for node in cluster.nodes:
        cluster.await_ready(node)
    for node in cluster.nodes:
        node.stop()
        node.program = cluster.binary
        node.start()
        cluster.await_ready(node)
    cluster.await_level()

    # A member with an empty disk must reach the others to learn their behaviours.
    last.stop()
    shutil.rmtree(last.flags["--data-dir"])
    last.start()
    cluster.await_ready(last)

    adopt = "upgrade", "adopt", "authority-expiry", *at(first)
    assert "peer authority has expired" in run(cluster, *adopt, code=1).stderr
    assert "No restart is needed" in run(cluster, *adopt, "--force").stdout
    last.stop()
    last.start()
    last.await_output("its authority has expired")
    files.join(trusted, root)
    cluster.await_ready(last)


def test_a_port_that_checks_certificates_resumes_no_session(cluster):
    """A resumed session would outlast its certificate."""
    files = Certificates(cluster.directory)
    own = files.make("own", None, NO_AUTHORITY, OWN_HOST)
    node = files.start_node(cluster, own, own)
    wait_until([node], "it serves", lambda: bool(served_session(node, files.client(own))))
    for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
        context = files.client(own)
        context.maximum_version = version
        session, _ = served_session(node, context)
        _, is_resumed = served_session(node, context, session)
        assert not is_resumed, version
