"""What each service of the shop has: its clients, a place in the registry, a health check, traces and metrics."""

import logging
import os
import random
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import consul
import redis
import requests
from flask import Flask, Response
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.instrumentation.flask import FlaskInstrumentor
from opentelemetry.instrumentation.requests import RequestsInstrumentor
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from quorate import Quorate
from waitress.server import create_server

NAME, PORT = os.environ["SHOP_SERVICE"], int(os.environ["SHOP_PORT"])
INSTANCE = f"{NAME}-{PORT}"
# The certificate logs this service in on every API. `rights.py` has its grants.
CACERT, CERT, KEY = os.environ["SHOP_CACERT"], os.environ["SHOP_CERT"], os.environ["SHOP_KEY"]
CALL_TIMEOUT_S = 3
# After these errors, a request may or may not have happened. So each write of the shop is safe to repeat.
OUTAGES = (redis.RedisError, requests.RequestException, consul.ConsulException)

REDIS = os.environ["SHOP_REDIS_HOST"], int(os.environ["SHOP_REDIS_PORT"])
db = redis.Redis(*REDIS, decode_responses=True, ssl=True, ssl_ca_certs=CACERT, ssl_certfile=CERT, ssl_keyfile=KEY)
quorate = Quorate(f"rediss://{REDIS[0]}:{REDIS[1]}", ssl_ca_certs=CACERT, ssl_certfile=CERT, ssl_keyfile=KEY)
registry = consul.Consul(verify=CACERT, cert=(CERT, KEY))  # at CONSUL_HTTP_ADDR
app = Flask(NAME, root_path=str(Path(__file__).parent))
log = logging.getLogger(NAME)


@app.get("/health")
def health() -> str:
    return "ok"


@app.get("/metrics")
def metrics() -> Response:
    return Response(generate_latest(), content_type=CONTENT_TYPE_LATEST)


def unavailable(error: Exception) -> tuple[dict[str, str], int]:
    log.warning("a request failed: %s", error)
    return {"error": "The shop is unavailable. Send the same request again."}, 503


def script(name: str) -> Callable[..., Any]:
    """The Lua script in a file of this folder, as a function of `keys` and `args`."""
    return db.register_script(Path(__file__).with_name(name).read_text())


def call(service: str, method: str, path: str, body: Any = None) -> Any:
    """Sends a request to a healthy instance of a service, and returns the JSON of its response."""
    _, healthy = registry.health.service(service, passing=True)
    if not healthy:
        raise requests.ConnectionError(f"{service} has no healthy instance")
    instance = random.choice(healthy)["Service"]
    url = f"http://{instance['Address']}:{instance['Port']}{path}"
    response = requests.request(method, url, json=body, timeout=CALL_TIMEOUT_S)
    response.raise_for_status()
    return response.json()


def retry(action: Callable[[], object]) -> None:
    """Runs an action until no outage interrupts it."""
    while True:
        try:
            action()
            return
        except OUTAGES as error:
            log.warning("will try again: %s", error)
            time.sleep(0.2)


def repeat(action: Callable[[], object]) -> None:
    """Runs an action again and again. A bug ends the process, which would otherwise pass its health check and do nothing."""
    try:
        while True:
            retry(action)
    finally:
        log.exception("a background job has failed")
        os._exit(1)


def serve(jobs: Sequence[Callable[[], object]] = (), tags: Sequence[str] = ()) -> None:
    """Registers this instance, repeats each job in a thread, and serves `app`."""
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    if "OTEL_EXPORTER_OTLP_ENDPOINT" in os.environ:
        provider = TracerProvider(resource=Resource.create({"service.name": NAME, "service.instance.id": INSTANCE}))
        provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
        trace.set_tracer_provider(provider)
    FlaskInstrumentor().instrument_app(app, excluded_urls="/health$,/metrics$")
    RequestsInstrumentor().instrument()
    for outage in OUTAGES:
        app.register_error_handler(outage, unavailable)

    server = create_server(app, host="127.0.0.1", port=PORT)
    check = consul.Check.http(f"http://127.0.0.1:{PORT}/health", interval="1s")
    retry(lambda: registry.agent.service.register(NAME, INSTANCE, "127.0.0.1", PORT, list(tags), check))
    for job in jobs:
        threading.Thread(target=repeat, args=[job], daemon=True).start()
    server.run()
