"""Sends one scripted request to an ASGI application without a socket, and records the response."""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

Application = Callable[[Any, Any, Any], Awaitable[None]]


@dataclass
class Answer:
    """What the application sent; header names are in lower case."""

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    events: list[dict[str, Any]] = field(default_factory=list)
    complete: bool = False

    @property
    def json(self) -> Any:
        return json.loads(self.body)


async def ask(
    app: Application,
    method: str,
    target: str,
    body: bytes | Sequence[bytes] = b"",
    headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
    *,
    json_body: Any = None,
    then: str = "silence",
    sent: Callable[[dict[str, Any]], Awaitable[None]] | None = None,
) -> Answer:
    """Sends a request, whose ``body`` may be split into pieces. ``then`` chooses how the body ends:
    ``silence`` completes it, ``hang up`` disconnects, and ``stall`` announces more data but never
    sends it."""
    given = list(headers.items() if isinstance(headers, Mapping) else headers)
    if json_body is not None:
        body = json.dumps(json_body).encode()
        given.append(("content-type", "application/json"))
    pieces = [body] if isinstance(body, bytes) else list(body)
    names = {name.lower() for name, _ in given}
    if not names & {"content-length", "transfer-encoding"}:
        if not isinstance(body, bytes) or then != "silence":
            given.append(("transfer-encoding", "chunked"))
        elif body:
            given.append(("content-length", str(len(body))))

    answer = Answer()
    finished = asyncio.Event()

    async def receive() -> dict[str, Any]:
        await asyncio.sleep(0)
        if pieces:
            piece = pieces.pop(0)
            return {
                "type": "http.request",
                "body": piece,
                "more_body": bool(pieces) or then != "silence",
            }
        if then != "hang up":
            await finished.wait()
        return {"type": "http.disconnect"}

    async def send(event: dict[str, Any]) -> None:
        answer.events.append(event)
        if event["type"] == "http.response.start":
            answer.status = event["status"]
            answer.headers = {
                name.decode().lower(): value.decode("latin-1") for name, value in event["headers"]
            }
        elif event["type"] == "http.response.zerocopysend":
            answer.body += os.pread(event["file"].fileno(), event["count"], event["offset"])
        else:
            answer.body += event.get("body", b"")
            answer.complete = not event.get("more_body", False)
        if answer.complete:
            finished.set()
        if sent is not None:
            await sent(event)

    await app(_scope(method, target, given), receive, send)
    return answer


def _scope(method: str, target: str, headers: Iterable[tuple[str, str]]) -> dict[str, Any]:
    path, _, query = target.partition("?")
    return {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.3"},
        "http_version": "1.1",
        "method": method,
        "scheme": "http",
        "path": unquote(path),
        "raw_path": path.encode(),
        "root_path": "",
        "query_string": query.encode(),
        "headers": [
            (name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers
        ],
        "server": ("127.0.0.1", 3001),
        "client": ("127.0.0.1", 9),
    }
