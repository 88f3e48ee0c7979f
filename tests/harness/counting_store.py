"""A stand-in for S3 on 127.0.0.1 that counts requests and bytes. It can pretend to hold months of restore points."""

from __future__ import annotations

import hashlib
import heapq
import os
import threading
import time
from bisect import bisect_right, insort
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice, takewhile
from urllib.parse import parse_qsl, unquote, urlsplit

from kafka_protocol import varint

BUCKET, PAGE_KEYS, INTERVAL_MS, FULL_EVERY = "backups", 1000, 5000, 256
OLD_LEVEL = 20


class CountingStore(ThreadingHTTPServer):
    """One archive at the root of a bucket. Once that is claimed, it has `old_points` points of version 1 without data."""

    request_queue_size = 256

    def __init__(self, old_points: int, retention_ms: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"s3://{BUCKET}?endpoint=http://127.0.0.1:{self.server_port}"
        self.objects: dict[str, bytes] = {}
        self.names: list[str] = []
        self.deleted: set[str] = set()
        self.old_points, self.retention_ms, self.began_ms = old_points, retention_ms, int(time.time() * 1000)
        self.newest, self.counts, self.lock = 0, Counter[str](), threading.Lock()

    def handle_error(self, *_: object) -> None:
        """A node that stops breaks its connections."""

    def take_counts(self) -> Counter[str]:
        """The requests by their kind, and the bytes by their folder, since the last call."""
        with self.lock:
            counts, self.counts = self.counts, Counter()
        return counts

    def put(self, name: str, body: bytes) -> None:
        if name not in self.objects:
            insort(self.names, name)
        self.objects[name] = body
        if name.startswith("points/"):
            self.newest = max(self.newest, int(name.removeprefix("points/")))

    def get(self, name: str) -> bytes | None:
        number = int(name.removeprefix("points/")) if name.startswith("points/") else 0
        if number in self.old_numbers() and name not in self.deleted:
            return self.old_manifest(number)
        return self.objects.get(name)

    def delete(self, name: str) -> None:
        self.deleted.add(name)
        if self.objects.pop(name, None) is not None:
            self.names.remove(name)

    def page(self, prefix: str, after: str) -> bytes:
        after, numbers = max(after, prefix), self.old_numbers()
        old = map(point_name, numbers[bisect_right(numbers, after, key=point_name) :])
        listed = heapq.merge((it for it in old if it not in self.deleted), self.names[bisect_right(self.names, after) :])
        names = list(islice(takewhile(lambda it: it.startswith(prefix), listed), PAGE_KEYS + 1))
        rest = "<LastModified>2026-01-01T00:00:00.000Z</LastModified>"
        text = "".join(f"<Contents><Key>{it}</Key>{rest}<Size>{len(self.objects.get(it, b''))}</Size></Contents>" for it in names[:PAGE_KEYS])
        if len(names) > PAGE_KEYS:
            text += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{names[PAGE_KEYS - 1]}</NextContinuationToken>"
        return f"<ListBucketResult>{text}</ListBucketResult>".encode()

    def old_numbers(self) -> range:
        return range(1, self.old_points + 1 if "owner" in self.objects else 1)

    def old_end_ms(self, number: int) -> int:
        return self.began_ms - (self.old_points - number) * INTERVAL_MS

    def old_manifest(self, number: int) -> bytes:
        end_ms, last_full = self.old_end_ms(number), number - (number - 1) % FULL_EVERY
        # The fields of `PointHead`, by their tags.
        fields = {1: 1, 2: OLD_LEVEL, 5: number, 6: end_ms - 1, 7: end_ms, 8: end_ms - INTERVAL_MS, 9: 1, 10: last_full}
        fields |= {11: number + 1, 12: INTERVAL_MS, 13: self.retention_ms}
        head = b"".join(varint(tag << 3) + varint(value) for tag, value in fields.items())
        head += varint(3 << 3 | 1) + int(self.objects["owner"].split()[2], 16).to_bytes(8, "little")
        body = varint(1 << 3 | 2) + varint(len(head)) + head
        return body + hashlib.sha256(body).digest()


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: CountingStore

    def log_message(self, *_: object, **__: object) -> None:
        pass

    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with self.server.lock:
            status, answer = self.execute(body)
            self.server.counts["downloaded"] += len(answer)
        self.send_response_only(status)
        for name, value in ("Content-Length", str(len(answer))), ("ETag", '"0"'), ("Last-Modified", self.date_time_string()):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)

    def execute(self, body: bytes) -> tuple[int, bytes]:
        store, url = self.server, urlsplit(self.path)
        name, query = unquote(url.path).removeprefix(f"/{BUCKET}").lstrip("/"), dict(parse_qsl(url.query))
        store.counts["LIST" if "list-type" in query else self.command] += 1
        if "list-type" in query:
            return 200, store.page(query.get("prefix", ""), query.get("continuation-token") or query.get("start-after", ""))
        if self.command == "DELETE":
            store.delete(name)
            return 204, b""
        stored = store.get(name)
        if self.command == "GET":
            return (404, b"<Error><Code>NoSuchKey</Code></Error>") if stored is None else (200, stored)
        if stored is not None and "If-None-Match" in self.headers:
            return 412, b"<Error><Code>PreconditionFailed</Code></Error>"
        store.put(name, body)
        store.counts[name.partition("/")[0]] += len(body)
        return 200, b""

    do_GET = do_PUT = do_DELETE = serve


def point_name(number: int) -> str:
    return f"points/{number:020}"


@contextmanager
def counting_store(old_points: int = 0, retention_ms: int = 0) -> Iterator[CountingStore]:
    """The processes that start meanwhile get test credentials, and no other setting of AWS and no proxy."""
    before = dict(os.environ)
    for name in [it for it in before if it.startswith("AWS_") or it.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ.update(AWS_ACCESS_KEY_ID="test-key", AWS_SECRET_ACCESS_KEY="test-secret", AWS_REGION="us-east-1")
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)
    with CountingStore(old_points, retention_ms) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        try:
            yield store
        finally:
            store.shutdown()
            os.environ.clear()
            os.environ.update(before)
