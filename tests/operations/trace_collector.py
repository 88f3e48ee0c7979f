"""An OTLP collector: trace_collector.py DIRECTORY [hang]

It writes its port to `port`, each request's bytes to `requests`, and each span as a line of JSON to `spans`.
With `hang`, it answers no request.
"""

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as messages
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2_grpc as service


def attributes(pairs: Any) -> dict[str, Any]:
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in pairs}


def line(span: Any, resource: Any) -> str:
    ids = {"trace": span.trace_id.hex(), "id": span.span_id.hex(), "parent": span.parent_span_id.hex()}
    times = {"start_ns": span.start_time_unix_nano, "took_s": (span.end_time_unix_nano - span.start_time_unix_nano) / 1e9}
    rest = {"name": span.name, "error": span.status.message, "node": attributes(resource.attributes)["service.instance.id"]}
    return json.dumps(ids | times | rest | attributes(span.attributes)) + "\n"


class Collector(service.TraceServiceServicer):
    def __init__(self, directory: Path, hangs: bool) -> None:
        self.directory, self.hangs, self.lock = directory, hangs, threading.Lock()

    def Export(self, request: Any, _context: Any) -> Any:
        with self.lock, open(self.directory / "requests", "ab") as requests, open(self.directory / "spans", "a") as spans:
            requests.write(request.SerializeToString())
            for part in request.resource_spans:
                spans.writelines(line(span, part.resource) for scope in part.scope_spans for span in scope.spans)
        if self.hangs:
            threading.Event().wait()
        return messages.ExportTraceServiceResponse()


def main() -> None:
    directory = Path(sys.argv[1])
    server = grpc.server(ThreadPoolExecutor(8))
    service.add_TraceServiceServicer_to_server(Collector(directory, sys.argv[2:] == ["hang"]), server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    (directory / "port").write_text(str(port))
    server.wait_for_termination()


if __name__ == "__main__":
    main()
