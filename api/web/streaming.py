"""Sends a slow page in parts: what is known at once, and then the complete page.

All parts belong to one response. Each preview is a ``div`` that the stylesheet hides as soon as
anything follows it, so the page needs no script. The status is already 200 when a later part fails,
so the error takes the place of the content. A quick page is not streamed, and keeps its ``ETag``.
"""

import asyncio
import re
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus

from starlette.types import Send

from api.web.authorization import require_visible
from api.web.frame import GZIP_EFFORT, PAGE_HEADERS, THREAD_ABOVE_BYTES, accepts_gzip, frame_of
from api.web.page_request import NotFound, Page, PageRequest
from node.common.ports.errors import NodeError
from node.common.tasks import cancel_all
from node.service.workers.html.formatting import with_times

DELAY_S = 0.25
"""How long the first preview is held back, in case the page is nearly finished."""
KEEPALIVE_S = 15.0
"""A line break is sent this often, so that no proxy takes the response for dead."""

_ID = re.compile(rb'(<[a-z][^<>]*?) id="')


class PageStream:
    """Sends the previews of one request while its handler runs."""

    def __init__(self, req: PageRequest, send: Send) -> None:
        self.has_begun = False
        self._req = req
        self._send = send
        self._preview: Callable[[], Page] | None = None
        self._changed = asyncio.Event()
        self._stopped = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._after = b""
        self._compressor = zlib.compressobj(GZIP_EFFORT, wbits=16 + zlib.MAX_WBITS)

    def show(self, preview: Callable[[], Page]) -> None:
        self._preview = preview
        self._changed.set()
        if self._task is None:
            self._task = asyncio.create_task(self._send_previews())

    async def stop(self) -> None:
        """Sends no more previews, but completes one that is being sent."""
        self._stopped.set()
        self._changed.set()
        if self._task is not None:
            await self._task

    async def close(self) -> None:
        if self._task is not None:
            await cancel_all([self._task])

    async def finish(self, page: Page) -> None:
        """Ends a response that has begun."""
        html = page.html
        if page.status != HTTPStatus.OK:
            html = b'<div id="unfinished" role="alert">%b</div>' % html
        await self._write(html + self._after, last=True)

    async def _send_previews(self) -> None:
        await _wait(self._stopped, DELAY_S)
        while not self._stopped.is_set():
            self._changed.clear()
            preview = self._preview
            self._preview = None
            if preview is None:
                await self._write(b"\n")
            elif await self._is_visible():
                await self._send_preview(preview())
            else:
                return  # the handler reports it
            await _wait(self._changed, KEEPALIVE_S)

    async def _is_visible(self) -> bool:
        """Access may have been revoked since the request began."""
        try:
            await require_visible(self._req, self._req.name)
        except NotFound, NodeError:
            return False
        return True

    async def _send_preview(self, page: Page) -> None:
        before = b""
        if not self.has_begun:
            before, self._after = await frame_of(self._req, page)
            await self._start()
        html = await asyncio.to_thread(without_ids, page.html)
        await self._write(b'%b<div class="pending">%b</div>' % (before, html))

    async def _start(self) -> None:
        headers = {
            **PAGE_HEADERS,
            "cache-control": "no-store",
            "content-type": "text/html; charset=utf-8",
            "x-accel-buffering": "no",  # or nginx would hold the preview back
        }
        if accepts_gzip(self._req.request):
            headers["content-encoding"] = "gzip"
        pairs = [(name.encode(), value.encode()) for name, value in headers.items()]
        await self._send({"type": "http.response.start", "status": 200, "headers": pairs})
        self.has_begun = True

    async def _write(self, html: bytes, *, last: bool = False) -> None:
        if len(html) > THREAD_ABOVE_BYTES:
            body = await asyncio.to_thread(self._encoded, html, last)
        else:
            body = self._encoded(html, last)
        await self._send({"type": "http.response.body", "body": body, "more_body": not last})

    def _encoded(self, html: bytes, last: bool) -> bytes:
        html = with_times(html, time.time())
        if not accepts_gzip(self._req.request):
            return html
        end = zlib.Z_FINISH if last else zlib.Z_SYNC_FLUSH
        return self._compressor.compress(html) + self._compressor.flush(end)


def without_ids(html: bytes) -> bytes:
    """Links must lead to the complete page, so a preview has no IDs.
    They are only renamed: to remove a quotation mark could turn a user's text into attributes."""
    return _ID.sub(rb'\1 data-id="', html)


async def _wait(event: asyncio.Event, limit_s: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await event.wait()
