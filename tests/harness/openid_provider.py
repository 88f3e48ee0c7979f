"""An OpenID provider on 127.0.0.1, with discovery, a key set and a token endpoint. OpenSSL signs its tokens."""

from __future__ import annotations

import base64
import json
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

AUDIENCE = "quorate"


class Provider(ThreadingHTTPServer):
    """It signs with the key `key_id`, and publishes only that key. Its token endpoint gives tokens for the user shop."""

    def __init__(self, directory: Path, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.directory, self.is_down = directory, False
        self.issuer = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.flags = ("--oidc-issuer", self.issuer, "--oidc-audience", AUDIENCE)
        self.rotate("first")
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def rotate(self, key_id: str) -> None:
        self.openssl(f"genrsa -out {key_id}.key 2048")
        modulus = bytes.fromhex(self.openssl(f"rsa -in {key_id}.key -noout -modulus").decode().partition("=")[2])
        self.key_id, self.keys = key_id, {"keys": [{"kty": "RSA", "kid": key_id, "n": encode(modulus), "e": "AQAB"}]}

    def token(self, subject: str = "shop", lifetime_s: int = 3600, kind: str = "JWT", **changes: object) -> str:
        now = int(time.time())
        claims = {
            "iss": self.issuer,
            "aud": ["other", AUDIENCE],
            "sub": subject,
            "iat": now,
            "exp": now + lifetime_s,
        } | changes
        header = {"alg": "RS256", "kid": self.key_id, "typ": kind}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{encode(self.openssl(f'dgst -sha256 -sign {self.key_id}.key', signed.encode()))}"

    def wrong_tokens(self) -> dict[str, str]:
        """Tokens that must be refused, by their faults."""
        return {
            "issuer": self.token(iss=f"{self.issuer}/other"),
            "audience": self.token(aud="other"),
            "signature": f"{self.token().rpartition('.')[0]}.{self.token('other').rpartition('.')[2]}",
            "expired": self.token(lifetime_s=-5),
        }

    def openssl(self, words: str, given: bytes = b"") -> bytes:
        command = ["openssl", *words.split()]
        return subprocess.run(command, cwd=self.directory, input=given, capture_output=True, check=True).stdout


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        discovery = {"issuer": self.server.issuer, "jwks_uri": f"{self.server.issuer}/keys"}
        self.answer({"/.well-known/openid-configuration": discovery, "/keys": self.server.keys}[self.path])

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        fault = self.path.removeprefix("/token").strip("/")
        self.answer(
            {
                "access_token": self.server.wrong_tokens()[fault] if fault else self.server.token(),
                "token_type": "Bearer",
            }
        )

    def answer(self, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response(503 if self.server.is_down else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
