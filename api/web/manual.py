"""Serves the manual to everybody. It needs neither a quorum nor the data directory."""

import asyncio

from starlette.responses import Response

from api.disconnects import while_connected
from api.web.frame import PAGE_HEADERS
from api.web.page_request import NotFound, Page, PageRequest
from node.common import manual
from node.service.workers.html.job import PageJob

QUERY_LENGTH_MAX = 100


async def show(req: PageRequest) -> Page | Response:
    name = req.parts.get("file") or manual.CONTENTS
    file = manual.files().get(name)
    if file is None:
        raise NotFound
    if file.suffix != ".md":
        media_type = "image/png" if file.suffix == ".png" else "text/plain"
        return Response(await asyncio.to_thread(file.read_bytes), 200, PAGE_HEADERS, media_type)

    job = PageJob(
        folder=str(file.parent),
        copy=(),
        rev="",
        oid="",
        path=name,
        kind="manual",
        repository="",
        root=req.root,
        query=req.query("q").strip()[:QUERY_LENGTH_MAX],
    )
    async with while_connected(req.request.receive):
        result = await req.workers.run(job, req.client if req.signed_in else None)
    return Page(result.title, result.html, result.status, tab="help")
