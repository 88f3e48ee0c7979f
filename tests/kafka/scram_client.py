"""The client's side of a SCRAM login."""

import base64
import hashlib
import hmac
from collections.abc import Callable

from kafka_connection import SECRET, Connection

SASL_AUTHENTICATION_FAILED = 58


def scram(
    connection: Connection,
    user: str,
    password: str = SECRET,
    bits: int = 256,
    version: int = 1,
    meanwhile: Callable[[], object] = lambda: None,
) -> tuple[tuple[str, str], str | None]:
    """Logs in. Returns the salt and iterations of the challenge, and the message of a refusal."""

    def send(token: str) -> tuple[str, str | None]:
        if version == 0:
            connection.send_frame(token.encode())
            return connection.receive_frame().decode(), None
        answer = connection.ask("SaslAuthenticate", 2, AuthBytes=token.encode())
        assert answer["ErrorCode"] in (0, SASL_AUTHENTICATION_FAILED)
        return answer["AuthBytes"].decode(), answer["ErrorMessage"]

    digest, first = f"sha{bits}", f"n={user},r=nonce"
    assert connection.ask("SaslHandshake", version, Mechanism=f"SCRAM-SHA-{bits}")["ErrorCode"] == 0
    challenge, _ = send(f"n,,{first}")
    nonce, salt, iterations = (field[2:] for field in challenge.split(","))
    salted = hashlib.pbkdf2_hmac(digest, password.encode(), base64.b64decode(salt), int(iterations))
    client_key, server_key = (hmac.digest(salted, name, digest) for name in (b"Client Key", b"Server Key"))
    messages = f"{first},{challenge},c=biws,r={nonce}".encode()
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), messages, digest)
    meanwhile()
    answer, refusal = send(f"c=biws,r={nonce},p={base64.b64encode(bytes(map(int.__xor__, client_key, signature))).decode()}")
    assert refusal or base64.b64decode(answer[2:]) == hmac.digest(server_key, messages, digest)
    return (salt, iterations), refusal
