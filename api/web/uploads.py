"""Reads a form that has files. The files go to the node's disk, and last until the request ends.

Files that cannot be taken are read and dropped. So the form's texts still arrive, and the browser
shows the answer, which it would not if the connection ended first.
"""

import hashlib
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

from starlette.requests import ClientDisconnect, Request
lazy import multipart  # type: ignore[import-untyped]

from api.git.body import BodyTimeout, BodyTooLarge, ClientGone, RequestBody
from api.problems import Problem, problem
from api.rest.bodies import too_large
from node.common.ports.errors import Busy, DiskRefused
from node.common.text.sizes import decimal_size
from node.config import Config
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.service.write.spools import FormSpool, Spools

FILES_MAX = 100
PARTS_MAX = 10_000
"""A form with more fields and files than this is not read to its end."""
DROPPED_BYTES_MAX = 1024**3
"""A form that exceeds its limit by more than this is not read to its end."""


@dataclass(slots=True)
class Upload:
    name: str
    content_type: str
    spool: FormSpool
    at: int
    size_bytes: int = 0
    checksum: hashlib._Hash = field(default_factory=hashlib.sha256)

    @property
    def file(self) -> LargeFile:
        return LargeFile(Digest(self.checksum.hexdigest()), self.size_bytes)

    def pieces(self) -> AsyncGenerator[bytes]:
        return self.spool.pieces(self.at, self.size_bytes)

    async def content(self) -> bytes:
        return b"".join([piece async for piece in self.pieces()])


class Uploads:
    """The files of one request. It takes none until ``allow`` is called."""

    def __init__(self) -> None:
        self.bytes_max = 0
        self._spools: Spools | None = None
        self._client = ""
        self._spool: FormSpool | None = None
        self._resources = AsyncExitStack()
        self._files: list[Upload] = []
        self._refusal: Exception | None = None

    def allow(self, spools: Spools, client: str, bytes_max: int) -> None:
        self._spools = spools
        self._client = client
        self.bytes_max = bytes_max

    def files(self) -> Sequence[Upload]:
        """Raises ``Problem``, ``Busy`` or ``DiskRefused`` if the files were dropped."""
        if self._refusal:
            raise self._refusal
        return self._files

    async def close(self) -> None:
        await self._resources.aclose()

    async def read(
        self, request: Request, config: Config, text_bytes_max: int, fields_max: int
    ) -> list[tuple[str, str]]:
        """Returns the fields that are no files. Raises ``ValueError`` and ``Problem``."""
        _, options = multipart.parse_options_header(request.headers["content-type"])
        texts: list[tuple[str, bytearray]] = []
        text: bytearray | None = None
        text_bytes = 0
        boundary = options.get("boundary", "")
        with multipart.PushMultipartParser(boundary, max_segment_count=PARTS_MAX) as parser:
            async for chunk in self._chunks(request, config):
                for event in parser.parse(chunk):
                    if isinstance(event, multipart.MultipartSegment):
                        text = bytearray() if event.filename is None else None
                        if text is not None:
                            texts.append((event.name or "", text))
                        elif event.filename:  # a field without a chosen file has an empty name
                            await self._begin(event.filename, event.content_type or "")
                    elif event and text is not None:
                        text += event
                        text_bytes += len(event)
                    elif event:
                        await self._append(event)
                if text_bytes > text_bytes_max or len(texts) > fields_max:
                    raise too_large(text_bytes_max)
        return [(name, value.decode()) for name, value in texts]

    async def _chunks(self, request: Request, config: Config) -> AsyncGenerator[bytes]:
        """A client must keep a minimum rate, because few forms at a time can have files."""
        headers = dict(request.headers.raw)
        headers.pop(b"content-encoding", None)  # no browser compresses a form
        body = RequestBody(request.receive, headers, config)
        try:
            async for chunk in body.pieces(self.bytes_max + DROPPED_BYTES_MAX, "the form"):
                yield chunk
        except BodyTooLarge:
            raise self._too_large() from None
        except BodyTimeout as error:
            raise problem("request-timeout", f"Not done: {error}.") from error
        except ClientGone:
            raise ClientDisconnect from None

    async def _begin(self, name: str, content_type: str) -> None:
        if self._refusal or self._spools is None:
            return
        if len(self._files) == FILES_MAX:
            return await self._drop(
                problem("body-too-large", f"Not done: choose at most {FILES_MAX} files at a time.")
            )
        try:
            self._spool = self._spool or await self._resources.enter_async_context(
                self._spools.open(self._client)
            )
        except Busy as error:
            return await self._drop(error)
        self._files.append(Upload(name, content_type, self._spool, self._spool.size_bytes))

    async def _append(self, piece: bytes) -> None:
        if not self._files:
            return
        upload = self._files[-1]
        if upload.spool.size_bytes + len(piece) > self.bytes_max:
            return await self._drop(self._too_large())
        try:
            await upload.spool.append(piece)
        except DiskRefused as error:
            return await self._drop(error)
        upload.checksum.update(piece)
        upload.size_bytes += len(piece)

    async def _drop(self, refusal: Exception) -> None:
        self._refusal = refusal
        self._files.clear()
        await self.close()

    def _too_large(self) -> Problem:
        most = decimal_size(self.bytes_max)
        return problem("body-too-large", f"Not done: the files may have {most} in all.")
