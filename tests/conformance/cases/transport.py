"""Features of calls beside their messages: compression, required leaders, long metadata, health checks, WebSockets."""

import base64
import hashlib
import os
import socket
import urllib.request

import grpc
from catalogue import case

WITHIN_S = 10


def send(s, name, metadata=(), compression=None, **fields):
    """Sends one call with metadata or compression."""
    method = s.server.methods[name]
    message = method.request(**fields)
    s.transcript.asked(method, message)
    try:
        answer = s.server.stub(method, 0)(message, timeout=WITHIN_S, metadata=metadata, compression=compression)
        s.transcript.answered(method, answer)
    except grpc.RpcError as error:
        s.note(f"{error.code().name}: {error.details()}")


@case
def packed_with_gzip(s):
    value = b"one and the same " * 100
    send(s, "KV.Put", compression=grpc.Compression.Gzip, key=b"a", value=value)
    send(s, "KV.Range", compression=grpc.Compression.Gzip, key=b"a")


@case
def where_a_leader_is_required_and_there(s):
    for said in ("true", "false"):
        send(s, "KV.Range", metadata=[("hasleader", said)], key=b"a")


@case
def metadata_that_is_long(s):
    for length in (10_000, 100_000, 1_000_000):
        s.note(f"{length} bytes")
        send(s, "KV.Range", metadata=[("trace", "x" * length)], key=b"a")


@case
def an_authority_that_is_no_host(s):
    method = s.server.methods["KV.Range"]
    for authority in ("#initially=[http://127.0.0.1:2379]", "/run/etcd.sock", "run%2Fetcd.sock"):
        with grpc.insecure_channel(s.server.endpoints[0], [("grpc.default_authority", authority)]) as channel:
            answer = channel.unary_unary(method.path)(method.request(key=b"a").SerializeToString(), timeout=WITHIN_S)
            s.note(f"{authority}: answered: {bool(answer)}")


@case
def whether_it_serves(s):
    send(s, "Health.Check")
    send(s, "Health.Check", service="nonsense")


@case
def long_keys(s):
    for length in (32_001, 60_000):
        key = b"k" * length
        s.call("KV.Put", key=key, value=b"1")
        s.call("KV.Put", key=key, value=b"2", prev_kv=True)
        s.call("KV.Range", key=key)
        s.call("KV.Range", key=key, revision=s.base + 1)
        s.call("KV.DeleteRange", key=key)


@case
def what_load_balancers_and_pages_ask(s):
    for method, path, headers in (
        ("OPTIONS", "/", {}),
        ("OPTIONS", "/v3/kv/range", {"Origin": "http://page.example"}),
        ("GET", "/version", {"Origin": "http://page.example"}),
        ("POST", "/v3/kv/range", {"Origin": "http://page.example", "Content-Type": "application/json"}),
    ):
        body = b'{"key":"YQ=="}' if method == "POST" else None
        url = f"http://{s.server.endpoints[0]}{path}"
        request = urllib.request.Request(url, method=method, headers=headers, data=body)
        with urllib.request.urlopen(request, timeout=WITHIN_S) as answer:
            said = {name: value for name, value in answer.headers.items() if name.lower().startswith("access-control")}
            s.note(f"{method} {path}: {answer.status} {sorted(said.items())}")


@case
def base64_in_lines(s):
    value = base64.encodebytes(b"more than one line holds " * 10).decode()
    for lines in (value, value.replace("\n", "\r\n")):
        escaped = lines.replace("\r", "\\r").replace("\n", "\\n")
        sent = f'{{"key": "YQ==", "value": "{escaped}"}}'
        s.note(f"{s.http('/v3/kv/put', 'POST', None, sent.encode())[0]}")
        s.call("KV.Range", key=b"a")


class WebSocket:
    """A minimal client of RFC 6455, for short messages."""

    def __init__(self, endpoint, path, *headers):
        host, port = endpoint.rsplit(":", 1)
        self.stream = socket.create_connection((host, int(port)), timeout=WITHIN_S)
        key = base64.b64encode(os.urandom(16)).decode()
        lines = [f"GET {path} HTTP/1.1", f"Host: {endpoint}", "Connection: Upgrade", "Upgrade: websocket",
                 "Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {key}", *headers, "", ""]
        self.stream.sendall("\r\n".join(lines).encode())
        self.file = self.stream.makefile("rb")
        self.status = int(self.file.readline().split()[1])
        self.headers = {}
        while line := self.file.readline().strip():
            name, value = line.decode().split(":", 1)
            self.headers[name.lower()] = value.strip()
        proof = hashlib.sha1((key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").encode()).digest()
        self.is_proven = self.headers.get("sec-websocket-accept") == base64.b64encode(proof).decode()

    def send(self, text):
        # A client masks what it sends; zeros change nothing.
        self.stream.sendall(bytes([0x81, 0x80 | len(text)]) + bytes(4) + text.encode())

    def receive(self):
        """The kind of the next message, and its text."""
        first, length = self.file.read(2)
        if length == 126:
            length = int.from_bytes(self.file.read(2), "big")
        return first & 0x0F, self.file.read(length).decode(errors="replace")


@case
def a_watch_over_a_websocket(s):
    watch = WebSocket(s.server.endpoints[0], "/v3/watch")
    s.note(f"{watch.status}, proven: {watch.is_proven}")
    watch.send('{"create_request": {"key": "YQ=="}}')
    kind, text = watch.receive()
    s.note(f"{kind}: created: {'created' in text}, in one line: {text.startswith('{') and text.endswith('}')}")
    s.put(b"a")
    kind, text = watch.receive()
    s.note(f"{kind}: told: {'events' in text}")
    watch.stream.close()
