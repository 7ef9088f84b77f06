"""Servers on loopback that stand in for Sentry, a tracing backend, a log collector and a web service."""

import gzip
import pickle
import threading
from collections import defaultdict
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import StreamRequestHandler
from typing import NamedTuple

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from sentry_sdk.envelope import Envelope

LONGEST_WAIT_SECONDS = 180


class Span(NamedTuple):
    name: str
    trace: str
    id: bytes
    parent: bytes
    attributes: dict[str, str]


class Gate:
    """Holds the requests for its address until it is opened."""

    def __init__(self):
        self.arrivals = []
        self.opened = threading.Event()


class Collectors:
    def __init__(self):
        self.events, self.spans, self.records = [], [], []
        self.gates = defaultdict(Gate)

    @contextmanager
    def serving(self):
        """Yield the environment variables that lead a process here."""
        with _serve(_Http, self) as http, _serve(_Logs, self) as logs:
            yield {
                "SENTRY_DSN": f"http://key@127.0.0.1:{http}/1",
                "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{http}",
                "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
                # A flood makes about 3,000 spans. By default, OpenTelemetry drops some once 2,048 wait.
                "OTEL_BSP_MAX_QUEUE_SIZE": "8192",
                "SERVICE_URL": f"http://127.0.0.1:{http}",
                "LOG_PORT": str(logs),
            }


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextmanager
def _serve(handler, collectors):
    with _Server(("127.0.0.1", 0), handler) as server:
        server.collectors = collectors
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


class _Logs(StreamRequestHandler):
    def handle(self):
        while size := self.rfile.read(4):
            self.server.collectors.records.append(pickle.loads(self.rfile.read(int.from_bytes(size))))


class _Http(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with suppress(ConnectionError):  # the client was killed
            super().handle()

    def do_GET(self):
        _, action, name = self.path.split("/")
        if action == "gate":
            gate = self.server.collectors.gates[name]
            gate.arrivals.append(self.client_address)
            gate.opened.wait(LONGEST_WAIT_SECONDS)
        self._answer(name.encode())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        if self.path == "/v1/traces":
            # A batch can list a span before its children, so a test must see all of it or none.
            self.server.collectors.spans.extend(list(_spans(body)))
        elif self.path.endswith("/envelope/") and (event := Envelope.deserialize(body).get_event()):
            self.server.collectors.events.append(event)
        self._answer(b"")

    def _answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def _spans(body):
    for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
        for scope in resource.scope_spans:
            for span in scope.spans:
                attributes = {each.key: each.value.string_value for each in span.attributes}
                yield Span(span.name, span.trace_id.hex(), span.span_id, span.parent_span_id, attributes)
