"""An OTLP/HTTP receiver for JSON. It parses requests with the ``opentelemetry-proto`` schema, and
rejects unknown fields."""

import json
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from typing import Any

from google.protobuf.json_format import ParseDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

_ID_BYTES = {"traceId": (16,), "spanId": (8,), "parentSpanId": (0, 8)}


def parsed(body: bytes) -> Any:
    """Parses an export request.
    OTLP encodes IDs in hexadecimal, whereas protobuf's JSON expects base64."""

    def with_base64(fields: dict[str, Any]) -> dict[str, Any]:
        for name in fields.keys() & _ID_BYTES.keys():
            raw = bytes.fromhex(fields[name])
            assert len(raw) in _ID_BYTES[name], fields
            fields[name] = urlsafe_b64encode(raw).decode()
        return fields

    return ParseDict(json.loads(body, object_hook=with_base64), ExportTraceServiceRequest())


def attributes(thing: Any) -> dict[str, Any]:
    return {
        each.key: getattr(each.value, each.value.WhichOneof("value")) for each in thing.attributes
    }


class Receiver(ThreadingHTTPServer):
    """Blocks each request until the ``answers`` event is set, and then responds with ``status``."""

    daemon_threads = False

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/v1/traces"
        self.status = 200
        self.answers = Event()
        self.answers.set()
        self.bodies: list[bytes] = []

    def spans(self, trace_id: str = "") -> list[Any]:
        """Returns the spans of one trace, or of all traces."""
        resources = [
            resource for body in list(self.bodies) for resource in parsed(body).resource_spans
        ]
        spans = [
            span for resource in resources for scope in resource.scope_spans for span in scope.spans
        ]
        return [span for span in spans if span.trace_id.hex().startswith(trace_id)]


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/json"):
            self.server.bodies.append(body)
        self.server.answers.wait()
        with suppress(ConnectionError):  # the node has stopped waiting
            self.send_response(self.server.status)
            self.send_header("Location", self.server.url)
            self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Suppresses the request log."""


@contextmanager
def receiver() -> Iterator[Receiver]:
    with Receiver() as made:
        thread = Thread(target=made.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield made
        finally:
            made.answers.set()
            made.shutdown()
            thread.join()
