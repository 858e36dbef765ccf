"""Streams files, patches and archives. Downloads share the concurrency limit of fetches.

A file may be malicious and shares the web UI's origin, so it is always sandboxed and served as an
image, text or attachment.
"""

import asyncio
import re
import unicodedata
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from urllib.parse import quote

from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from api.etags import is_cached
from api.git.exchange import GitExchange
from api.lfs.download import content_of, part_to_send
from api.problems import problem
from api.ranges import Part, Pieces, part_of
from api.shared.headers import GUARDS, caching
from api.shared.request import ClientRequest
from node.common.ports.errors import Busy, FetchFailed, NodeError, TooSlow
from node.common.ports.object_reader import Export
from node.protocol.model.lfs import LargeFile
from node.protocol.model.object_format import ObjectFormat
from node.service.lfs.archive_formats import Form
from node.service.workers.jobs import BEYOND_GIT

TEXT = "text/plain; charset=utf-8"
POLICY = "default-src 'none'; style-src 'unsafe-inline'; sandbox; frame-ancestors 'none'"
ARCHIVES = {"tar.gz": "application/gzip", "zip": "application/zip"}
BEGIN_S = 30.0
"""How long a download may take to start, including queuing.
Until the first write, a client's disconnect goes unnoticed."""
_JOINERS = "\u200c\u200d"
"""These characters are invisible, but they are part of the spelling in Persian, in Indic scripts
and in emoji."""


@dataclass(frozen=True, slots=True)
class Blob:
    """A file in a Git tree."""

    oid: str
    size_bytes: int
    content: bytes | None = None
    """The content, if a worker has already read it."""


async def is_lost(req: ClientRequest, file: LargeFile) -> bool:
    """Raises ``NodeError`` if that cannot be known."""
    unavailable = await req.service.files.availability.check(req.register, [file])
    unavailable.require_known()
    return bool(unavailable.lost)


async def download_archive(
    req: ClientRequest, oid: str, form: str, stem: str, permanent_url: str
) -> ASGIApp:
    """Serves a commit's archive. ``permanent_url`` must yield the same archive after any later
    push.

    Nix locks that URL instead of the requested one
    (https://nix.dev/manual/nix/latest/protocols/tarball-fetcher). It reports ``rev`` as the flake's
    revision, where it expects a SHA-1.
    """
    query = f"?rev={oid}" if req.register.object_format is ObjectFormat.SHA1 else ""
    export = Export("zip" if form == "zip" else "tar.gz", oid, f"{stem}/", req.register)
    link = f'<{permanent_url}{query}>; rel="immutable"'
    return await download(req, export, ARCHIVES[form], save_as=f"{stem}.{form}", link=link)


def _attachment(name: str) -> str:
    """Builds an RFC 6266 header, with ``filename`` for curl.
    Control and bidi characters are replaced to prevent spoofing."""
    name = "".join(each if each.isprintable() or each in _JOINERS else "_" for each in name)
    unaccented = "".join(
        each for each in unicodedata.normalize("NFD", name) if not unicodedata.combining(each)
    )
    fallback = re.sub(r"[^A-Za-z0-9.+-]", "_", unaccented)
    return f"attachment; filename=\"{fallback}\"; filename*=UTF-8''{quote(name, safe='')}"


async def download(
    req: ClientRequest,
    wanted: Export | Blob | LargeFile,
    media_type: str,
    save_as: str = "",
    link: str = "",
) -> ASGIApp:
    """Returns a response that streams the download. The ``ETag`` is the object id or hash, which
    identifies the content.

    A file has a length and ranges. An ``Export`` has neither, and only a weak ``ETag``, because the
    commit does not fully determine its bytes. An archive with large files has no ``ETag``, because
    uploading a missing file changes it.
    """
    etag = f'"{wanted.sha256 if isinstance(wanted, LargeFile) else wanted.oid}"'
    headers = {**GUARDS, **caching(req), "content-security-policy": POLICY}
    if link:
        headers["link"] = link
    is_archive = isinstance(wanted, Export) and wanted.form in ARCHIVES
    filled = is_archive and req.service.archives.enabled(req.register)
    if not filled:
        headers["etag"] = f"W/{etag}" if isinstance(wanted, Export) else etag
        if is_cached(req.request, etag):
            return Response(None, 304, headers)

    part = None
    asked = dict(req.request.headers.raw)
    if isinstance(wanted, LargeFile):
        files = req.service.files
        part = await part_to_send(files, req.register, wanted, req.request.method, asked)
    elif isinstance(wanted, Blob):
        part = part_of(asked, wanted.size_bytes, etag)
    if save_as:
        headers["content-disposition"] = _attachment(save_as)
    sent = [(name.encode(), value.encode()) for name, value in headers.items()]
    if part:
        sent += part.headers
    status = part.status if part else HTTPStatus.OK

    async def stream(scope: Scope, receive: Receive, send: Send) -> None:
        exchange = GitExchange(scope, receive, send, req.config)
        await exchange.until_gone(answer(exchange))

    async def answer(exchange: GitExchange) -> None:
        """Delays the response until git's first output, so that an earlier failure can still become
        an error response."""
        try:
            if exchange.method != "HEAD":
                await stream_to(exchange)
            if not exchange.started:
                await exchange.start(status, media_type.encode(), sent)
            await exchange.end()
        except TooSlow as error:
            exchange.log_entry.record("left", str(error))
        except NodeError as error:
            beyond = isinstance(error, FetchFailed) and BEYOND_GIT.search(str(error))
            if beyond and not exchange.started:
                raise problem(
                    "invalid-request", "Git cannot generate this download. Clone the repository."
                ) from error
            if not exchange.started:
                raise
            exchange.log_entry.record(
                "refused" if beyond else "failed", f"the answer was cut short: {error}"
            )

    def content() -> Pieces:
        service = req.service
        if not isinstance(wanted, Export):
            assert part is not None
            return _part_of_file(req, wanted, part)
        if not filled:
            return service.contents.export(req.register, wanted, client=req.client)
        tar = service.contents.export(req.register, replace(wanted, form="tar"), client=req.client)
        form: Form = "zip" if wanted.form == "zip" else "tar.gz"
        return service.archives.filled(req.register, tar, form, by=req.by, client=req.client)

    async def stream_to(exchange: GitExchange) -> None:
        async with aclosing(content()) as pieces:
            try:
                async with asyncio.timeout(BEGIN_S):
                    piece = await anext(pieces, None)
            except TimeoutError:
                raise Busy(
                    f"this download did not begin within {BEGIN_S:g} s; try again, "
                    "or clone the repository"
                ) from None
            await exchange.start(status, media_type.encode(), sent)
            while piece is not None:
                await exchange.write(piece)
                piece = await anext(pieces, None)

    return stream


def _part_of_file(req: ClientRequest, file: Blob | LargeFile, part: Part) -> Pieces:
    if isinstance(file, LargeFile):
        return content_of(req.service.files, file, part)
    if file.content is not None:
        return part.cut(_as_pieces(file.content), 0)
    key = (req.register.repository, file)
    return part.read(req.service.files.ranges, key, partial(_blob_from, req, file))


async def _as_pieces(content: bytes) -> Pieces:
    yield content


def _blob_from(req: ClientRequest, file: Blob, offset: int) -> Pieces:
    """Git cannot seek in a blob, so the bytes before ``offset`` are read and dropped."""
    blob = req.service.contents.export(req.register, Export("blob", file.oid), client=req.client)
    return Part(offset, file.size_bytes, file.size_bytes).cut(blob, 0)
