"""``POST /replicate/{kind}``: the endpoint for other nodes. ``ports.DirectEndpoint`` validates the
content of the envelope.

This module only limits the size of an envelope, and the total size of the envelopes being read: any
client can send an envelope, and its signature can be verified only after it has fully arrived. The
endpoint is not public, so the OpenAPI document omits it. The endpoint bypasses FastAPI for speed,
because every linearizable read passes through it.
"""

import json

from fastapi import Request, Response
from starlette.types import Receive, Scope, Send

from api.problems import problem
from api.rest.bodies import read_body
from api.streams import PASSED_ON, ByteStream
from node.common.ports.transport import VOUCHER, VOUCHER_BYTES_MAX, DirectEndpoint
from node.config import Config

PATH = "/replicate/"
_DOWNLOAD_FILE = "download-file"
"""A node that lacks a large file streams it from a peer to its client."""

POSTED_BYTES_MAX = 16 * 1024**2
"""The size limit of a posted envelope, equal to RabbitMQ 4's message limit.
A prepare carries at most 1 MiB of packs."""

READING_BYTES_MAX = 128 * 1024**2
"""The limit on the total size of all envelopes that are being read.
Only bytes that have arrived count."""

SMALL_BYTES = 64 * 1024
"""Each envelope may use this many bytes even if the budget is full, so that attackers cannot block
queries and heartbeats."""


class Replicate:
    """An ASGI application for the paths below ``/replicate/``.
    ``RequestMiddleware`` sends the problems that it raises."""

    def __init__(self, direct: DirectEndpoint, config: Config) -> None:
        self._direct = direct
        self._config = config
        self._reading_bytes = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        kind = scope["path"].rpartition("/")[2]
        if not kind or scope["path"] != PATH + kind:
            raise problem("no-such-path")
        if scope["method"] != "POST":
            raise problem("method-not-allowed", headers={"Allow": "POST"})
        # A voucher needs no mutual TLS, because this node does not know its sender's current key.
        if kind != VOUCHER:
            require_mutual_tls(scope, self._config)
        answer = await self._replicate(kind, Request(scope, receive))
        await answer(scope, receive, send)

    async def _replicate(self, kind: str, request: Request) -> Response:
        bytes_max = VOUCHER_BYTES_MAX if kind == VOUCHER else POSTED_BYTES_MAX
        envelope = await self._envelope(request, bytes_max)
        answered = await self._direct.serve(kind, envelope)
        if not isinstance(answered.body, bytes):
            if kind == _DOWNLOAD_FILE:
                setattr(request.state, PASSED_ON, True)
            return ByteStream(answered.body, answered.status, answered.content_type)
        if answered.content_type != "application/problem+json":
            return Response(answered.body, answered.status, media_type=answered.content_type)

        about = {"instance": request.url.path, "request_id": request.state.request_id}
        said = json.dumps({**json.loads(answered.body), **about})
        headers = {}
        if answered.retry_after_s is not None:
            headers["Retry-After"] = str(answered.retry_after_s)
        return Response(said, answered.status, headers, media_type=answered.content_type)

    async def _envelope(self, request: Request, bytes_max: int) -> bytes:
        size = 0

        def arrived(count: int) -> None:
            nonlocal size
            size += count
            self._reading_bytes += count
            if size > SMALL_BYTES and self._reading_bytes > READING_BYTES_MAX:
                raise problem("busy")

        try:
            timeout_s = self._config.body_timeout_s
            return await read_body(
                request, bytes_max=bytes_max, timeout_s=timeout_s, arrived=arrived
            )
        finally:
            self._reading_bytes -= size


def require_mutual_tls(scope: Scope, config: Config) -> None:
    """Raises ``Problem`` if mutual TLS is required, and a request that claims to come from another
    node did not use it."""
    if config.mutual_tls == "strict" and "mutual_tls" not in scope.get("extensions", ()):
        raise problem(
            "forbidden",
            "This node accepts other nodes only over mutual TLS: set mutual_tls on every node.",
        )
