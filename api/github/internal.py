"""Sends a REST request on a client's behalf.
The request is authorized, logged, rate-limited and forwarded like any other."""

import asyncio
from urllib.parse import quote, urlencode

import msgspec
from starlette.responses import Response
from starlette.types import Message

from api.freshness import CONSISTENCY_HEADER
from api.github.request import JSON, PREFIX, ApiRequest
from api.problems import problem
from api.request_log import log_entry_of
from api.shared.request import SPENT
from api.site import SITE, chosen_site
from node.service.workers.lanes import Spent

_CONSISTENCY = CONSISTENCY_HEADER.lower().encode()
_INHERITED = frozenset(
    (
        b"host",
        b"authorization",
        b"private-token",
        b"job-token",
        b"deploy-token",
        b"traceparent",
        b"user-agent",
        _CONSISTENCY,
    )
)


async def call(
    req: ApiRequest,
    method: str,
    path: str,
    body: object = None,
    *,
    local: bool = False,
    **query: object,
) -> Response:
    """Sends a request to a path below ``/api/v3``, and returns the response.
    ``local`` requests a read without a quorum."""
    outer = req.request.scope
    content = b"" if body is None else msgspec.json.encode(body)
    headers = [
        pair
        for pair in outer["headers"]
        if pair[0] in _INHERITED and not (local and pair[0] == _CONSISTENCY)
    ]
    headers += [
        (b"content-length", b"%d" % len(content)),
        (b"x-request-id", log_entry_of(outer).request_id.encode()),
    ]
    headers += [(b"content-type", JSON.encode()), *([(_CONSISTENCY, b"local")] if local else [])]
    scope = {
        name: outer.get(name)
        for name in ("type", "asgi", "http_version", "scheme", "server", "client")
    }
    scope |= {
        "method": method,
        "path": PREFIX + path,
        "raw_path": quote(PREFIX + path).encode(),
        "headers": headers,
    }
    scope[SITE] = chosen_site(req.config, outer)
    scope[SPENT] = outer.setdefault(SPENT, Spent())  # the reads of one query share its time limit
    received = asyncio.Queue[Message]()
    sent = list[Message]()
    received.put_nowait({"type": "http.request", "body": content})

    async def receive() -> Message:
        """A read ends when the client leaves, once the client's own body has been read."""
        follows_client = received.empty() and method == "GET" and req.body
        return await (req.request.receive() if follows_client else received.get())

    async def send(message: Message) -> None:
        sent.append(message)

    await req.request.app(scope | {"query_string": urlencode(query).encode()}, receive, send)
    if not sent or sent[-1].get("more_body", len(sent) == 1):
        doubt = "" if method == "GET" else " The request may or may not have taken effect."
        raise problem(
            "no-answer", f"The node that stores the repository did not finish its response.{doubt}"
        )
    kept = {
        name.decode(): value.decode()
        for name, value in sent[0]["headers"]
        if name == b"retry-after"
    }
    return Response(b"".join(each.get("body", b"") for each in sent), sent[0]["status"], kept, JSON)
