"""Streams raw files, patches and archives. Downloads share the concurrency limit of fetches.

A file may be malicious and shares the web UI's origin, so it is always sandboxed and served as an image, text or attachment.
"""

import asyncio
import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from http import HTTPStatus
from pathlib import PurePosixPath
from urllib.parse import quote

from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from api.etags import is_cached
from api.git.exchange import ClientStalled, GitExchange
from api.problems import problem
from api.web.contents import run_page
from api.web.frame import GUARDS
from api.web.page_request import Page, PageRequest
from api.web.revisions import rev_and_path, rev_of
from node.ports.errors import Busy, FetchFailed, NodeError, TooSlow
from node.ports.object_reader import Export
from node.ports.objects import Stored
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.service.lfs.archive_formats import Form
from node.workers.html.job import PageResult
from node.workers.jobs import BEYOND_GIT, IMAGES
from node.workers.revisions import short_name

TEXT = "text/plain; charset=utf-8"
POLICY = "default-src 'none'; style-src 'unsafe-inline'; sandbox; frame-ancestors 'none'"
ARCHIVES = {"tar.gz": "application/gzip", "zip": "application/zip"}
BEGIN_S = 30.0
"""How long a download may take to start, including queuing. Until the first write, a client's disconnect goes unnoticed."""


async def raw(req: PageRequest) -> Page | ASGIApp:
    rev, path = rev_and_path(req.register, req.parts["location"])
    result = await run_page(req, "blob", rev, path)
    if not result.oid:
        return _absent(result)
    file = PurePosixPath(path or result.oid)
    named = [Digest(result.large_file)] if result.large_file else []
    large = next(iter((await req.service.files.relatives.find(req.register, named, req.by)).values()), None)
    if result.large_file and not large:
        message = "This file is stored by Git LFS, and was not uploaded here. In a clone that has it, run:"
        return req.page(
            "trouble.html", "Not uploaded", status=404, message=message, sign_in=False, command="git lfs push --all origin"
        )
    media_type = IMAGES.get(file.suffix.lower()) or (
        f"text/plain; charset={result.charset.lower()}" if result.charset and not large else ""
    )
    wanted = large or Export("blob", result.oid)
    return await download(req, wanted, media_type or "application/octet-stream", "" if media_type else file.name)


async def patch(req: PageRequest) -> Page | ASGIApp:
    result = await run_page(req, "patch", rev_of(req.register, req.parts["rev"]))
    return await download(req, Export("patch", result.oid), TEXT) if result.oid else _absent(result)


async def archive(req: PageRequest) -> Page | ASGIApp:
    rev, form = rev_of(req.register, req.parts["rev"]), req.parts["form"]
    result = await run_page(req, "archive", rev)
    if not result.oid:
        return _absent(result)
    stem = f"{req.name.name}-{short_name(rev.word).replace('/', '-')}"
    export = Export("zip" if form == "zip" else "tar.gz", result.oid, f"{stem}/")
    return await download(req, export, ARCHIVES[form], f"{stem}.{form}")


def _attachment(name: str) -> str:
    """Builds an RFC 6266 header, with ``filename`` for curl. Control and bidi characters are replaced to prevent spoofing."""
    name = "".join(each if each.isprintable() else "_" for each in name)
    fallback = re.sub(r"[^A-Za-z0-9.+-]", "_", name)
    return f"attachment; filename=\"{fallback}\"; filename*=UTF-8''{quote(name, safe='')}"


def _absent(result: PageResult) -> Page:
    return Page(result.title, result.html, result.status)


async def download(req: PageRequest, wanted: Export | LargeFile, media_type: str, save_as: str = "") -> ASGIApp:
    """Returns a response that streams the download. The ``ETag`` is the object id or hash, which identifies the content. An
    archive with large files has no ``ETag``, because its content changes when a missing file is uploaded."""
    name = wanted.oid if isinstance(wanted, Export) else wanted.sha256
    headers = {**GUARDS, "content-security-policy": POLICY}
    filled = isinstance(wanted, Export) and wanted.form in ARCHIVES and req.service.archives.enabled(req.register)
    if not filled:
        headers["etag"] = f'W/"{name}"'
        if is_cached(req.request, headers["etag"]):
            return Response(None, 304, headers)
    if save_as:
        headers["content-disposition"] = _attachment(save_as)
    sent = [(name.encode(), value.encode()) for name, value in headers.items()]

    async def stream(scope: Scope, receive: Receive, send: Send) -> None:
        exchange = GitExchange(scope, receive, send, req.config)
        await exchange.until_gone(answer(exchange))

    async def answer(exchange: GitExchange) -> None:
        """Delays the response until git's first output, so that an earlier failure can still become an error response."""
        try:
            if exchange.method != "HEAD":
                await stream_to(exchange)
            if not exchange.started:
                await exchange.start(HTTPStatus.OK, media_type.encode(), sent)
            await exchange.end()
        except (ClientStalled, TooSlow) as error:
            exchange.log_entry.record("left", str(error))
        except NodeError as error:
            beyond = isinstance(error, FetchFailed) and BEYOND_GIT.search(str(error))
            if beyond and not exchange.started:
                raise problem("invalid-request", "Git cannot generate this download. Clone the repository.") from error
            if not exchange.started:
                raise
            exchange.log_entry.record("refused" if beyond else "failed", f"the answer was cut short: {error}")

    def content() -> AsyncGenerator[bytes | Stored, None]:
        service = req.service
        if isinstance(wanted, LargeFile):
            return service.files.download(wanted, 0)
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
                raise Busy("this download did not begin in time; try again, or clone the repository") from None
            await exchange.start(HTTPStatus.OK, media_type.encode(), sent)
            while piece is not None:
                await exchange.write(piece)
                piece = await anext(pieces, None)

    return stream
