"""Two webhook receivers for tests (in memory and on a real port), and fakes of the other interfaces
used by webhooks."""

import asyncio
import json
import socket
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

from node.common.ports.hooks import CursorKey
from node.common.ports.journal import FeedCursor
from node.common.ports.mail import ACCEPTED, MailReception
from node.common.ports.reception import Reception
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import HookCursor
from node.protocol.model.ids import TxnId
from node.records.access.edit import HookAbsent, new_hook
from node.records.access.hooks.hooks import Format, Hook, hook_name
from node.records.access.rules import Credential
from node.records.access.state import AccessState
from node.service.hooks.webhook_states import HookState, HookStates
from node.service.hooks.webhooks import NewHook

KEY = b"k" * 32
HANGS = 0
"""A pseudo-status for a receiver that does not answer in time."""


@dataclass(frozen=True)
class Posted:
    """One request to a receiver."""

    url: str
    headers: Mapping[str, str]
    body: bytes
    node: str = ""
    at: float = 0.0

    @property
    def data(self) -> dict[str, Any]:
        return json.loads(self.body)["data"]


class FakeReceiver:
    """Stands in for all receivers of a simulated cluster.
    The ``status`` callback chooses each response."""

    def __init__(self) -> None:
        self.status: Callable[[Posted], int] = lambda posted: 200
        self.retry_after_s = 0.0
        self.tried: list[Posted] = []
        self.taken: list[Posted] = []
        self.open = self.open_most = 0

    @property
    def events(self) -> list[dict[str, Any]]:
        return [posted.data for posted in self.taken]


class FakeReceivers:
    """Implements ``ports.Receivers`` for one node."""

    def __init__(self, receiver: FakeReceiver, node: str) -> None:
        self._receiver = receiver
        self._node = node

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        receiver = self._receiver
        posted = Posted(url, headers, body, self._node, asyncio.get_running_loop().time())
        receiver.tried.append(posted)
        status = receiver.status(posted)
        if status == 200:
            receiver.taken.append(posted)
        receiver.open += 1
        receiver.open_most = max(receiver.open_most, receiver.open)
        try:
            await asyncio.sleep(10 if status == HANGS else 0.01)
        finally:
            receiver.open -= 1
        return Reception(status, f"the receiver answered {status}", receiver.retry_after_s)

    async def close(self) -> None:
        """Does nothing, because there are no connections."""


class MemoryCursors:
    """Implements ``ports.CursorFile`` in memory."""

    def __init__(self) -> None:
        self.cursors: dict[tuple[str, str], HookCursor] = {}
        self.saved: FeedCursor | None = None
        self.read_count = 0

    async def read(self, keys: Collection[CursorKey]) -> Sequence[HookCursor]:
        self.read_count += len(keys)
        return [self.cursors[key] for key in keys if key in self.cursors]

    async def save(self, cursors: Sequence[HookCursor]) -> None:
        self.cursors |= {(cursor.hook, cursor.repository): cursor for cursor in cursors}

    async def hooks(self, after: str, limit: int) -> Sequence[str]:
        return sorted({hook for hook, _ in self.cursors if hook > after})[:limit]

    async def remove(self, hooks: Collection[str]) -> None:
        self.cursors = {
            key: cursor for key, cursor in self.cursors.items() if cursor.hook not in hooks
        }

    async def checkpoint(self) -> FeedCursor | None:
        return self.saved

    async def save_checkpoint(self, checkpoint: FeedCursor) -> None:
        self.saved = checkpoint


class FakeHooks:
    """Replaces ``HookService`` for tests of the REST API. It always has exactly one hook,
    ``ci``."""

    _CI = Hook("https://ci.example.org/events", ("alice/*",), "alice", 0)
    _DONE = Outcome(OutcomeKind.COMMITTED, TxnId("tx-1"), 2)

    async def add(
        self,
        by: Credential,
        name: str,
        url: str,
        repos: Sequence[str],
        format_: Format | None = None,
        **fields: object,
    ) -> NewHook:
        return NewHook(
            "whsec_c2VjcmV0",
            new_hook(AccessState(), hook_name(name), url, repos, "alice", 0),
            self._DONE,
        )

    async def states(
        self, by: Credential, repository: str = "", after: str = "", limit: int = 1
    ) -> HookStates:
        return HookStates([HookState("ci", self._CI)])

    async def adopt(self, by: Credential, name: str) -> Outcome:
        return await self.remove(by, name)

    async def test(self, by: Credential, name: str) -> Reception:
        await self.remove(by, name)
        return Reception(200, "the receiver answered 200")

    async def test_mail(self, by: Credential, address: str) -> MailReception:
        return MailReception(ACCEPTED, "the mail server accepted the mail")

    async def remove(self, by: Credential, name: str) -> Outcome:
        if hook_name(name) != "hook:ci":
            raise HookAbsent(name)
        return self._DONE


class HttpReceiver:
    """A receiver on a loopback port.
    The ``answer`` callback returns (status, headers) for a request, and may block."""

    def __init__(
        self, answer: Callable[[Posted], tuple[int, Mapping[str, str]]] = lambda posted: (200, {})
    ) -> None:
        self.answer = answer
        self.posted: list[Posted] = []
        self.connections = 0
        self._server: ThreadingHTTPServer | None = None
        self._holder = _bound(0)
        """Reserves the port while the receiver is stopped."""
        self.port: int = self._holder.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

    def __enter__(self) -> Self:
        self.come()
        return self

    def __exit__(self, *_: object) -> None:
        self.leave()
        self._holder.close()

    def come(self) -> None:
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def handle(self) -> None:
                receiver.connections += 1
                try:
                    super().handle()
                except ConnectionError:
                    self.close_connection = True  # the node has timed out, or was killed

            def do_POST(self) -> None:
                length = int(self.headers["Content-Length"])
                body = self.rfile.read(length)
                if len(body) == length:
                    posted = Posted(self.path, dict(self.headers), body)
                    receiver.posted.append(posted)
                    status, headers = receiver.answer(posted)
                    self.send_response(status)
                    for name, value in headers.items():
                        self.send_header(name, value)
                    self.end_headers()

            def log_message(self, *_: object, **__: object) -> None:
                """Suppresses the request log."""

        server = self._server = ThreadingHTTPServer(
            ("127.0.0.1", self.port), Handler, bind_and_activate=False
        )
        server.socket.close()
        server.socket = _bound(self.port)
        server.socket.listen(64)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()

    def leave(self) -> None:
        """Stops listening, so that connections are refused."""
        if self._server is not None:
            self._server.shutdown()
            self._server.server_close()
            self._server = None


def _bound(port: int) -> socket.socket:
    made = socket.socket()
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    made.bind(("127.0.0.1", port))
    return made
