"""Pages that show a repository's content. Each handler defines a job, and a worker renders the body (``node/workers/html``)."""

import asyncio
from typing import Any

from starlette.requests import ClientDisconnect
from starlette.responses import RedirectResponse, Response

from api.web.page_request import NotFound, Page, PageRequest
from api.web.revisions import Rev, branches, default_branch, guess, place_of, qualified, rev_of
from node.access.rules import Right
from node.ports.errors import FetchFailed
from node.workers.html.links import fits
from node.workers.jobs import Job, Made

PAGES_MAX = 100_000
QUERY_LENGTH_MAX = 200


async def front(req: PageRequest) -> Page | Response:
    if not (rev := _default(req)).oid:
        return req.page("empty.html", "", tab="files", branch=default_branch(req.register))
    return await _with_bar(req, "files", rev, "", front=True)


def _default(req: PageRequest) -> Rev:
    """The default branch, or another one if it was never pushed."""
    rev = rev_of(req.register, "HEAD")
    return rev if rev.oid else rev_of(req.register, next(iter(branches(req.register)), "HEAD"))


async def files(req: PageRequest) -> Page | Response:
    rev, path = place_of(req.register, req.parts["place"])
    return await _with_bar(req, "files", rev, path, source=req.query("source") == "1")


async def of_other_servers(req: PageRequest) -> Response:
    """Redirects GitHub's and Gitea's addresses of files."""
    found = (qualified if req.parts["form"] == "src" else guess)(req.register, req.parts["place"])
    if found is None:
        raise NotFound
    rev, path = found
    if rev.oid and rev_of(req.register, rev.word) != rev:  # a ref is named like this abbreviated id
        if not (oid := (await make(req, "archive", rev)).oid):
            raise NotFound
        rev = Rev(oid, oid)
    return RedirectResponse(req.links.at(rev.word).to("raw" if req.query("raw") else "files", path), 302)


async def log(req: PageRequest) -> Page | Response:
    place = req.parts["place"]
    rev, path = place_of(req.register, place) if place else (_default(req), "")
    if not req.register.refs or not (place or rev.oid):
        return await front(req)
    page = req.number("page", 1, PAGES_MAX)
    if page > 1:
        await req.service.access.require(req.by, Right.READ, req.name.key)
    return await _with_bar(req, "log", rev, path, page=page)


async def find(req: PageRequest) -> Page | Response:
    rev, path = place_of(req.register, req.parts["place"])
    return await _with_bar(req, "find", rev, path, query=_sought(req), names_only=bool(req.query("names")))


async def blame(req: PageRequest) -> Page | Response:
    return await _with_bar(req, "blame", *place_of(req.register, req.parts["place"]))


async def commit(req: PageRequest) -> Page:
    """Shows a commit. The page lists the branches that contain it, so it depends on the repository's version."""
    rev = rev_of(req.register, req.parts["rev"])
    return _page(await make(req, "commit", rev, version=req.register.position.version, **_diff_options(req)), "log")


async def compare(req: PageRequest) -> Page:
    base, rev = (rev_of(req.register, req.parts[part] or "HEAD") for part in ("base", "rev"))
    return _page(await make(req, "compare", rev, base=base.word, base_oid=base.oid, **_diff_options(req)), "refs")


async def refs(req: PageRequest) -> Page:
    rev, page = Rev(req.register.head, rev_of(req.register, "HEAD").oid), req.number("page", 1, PAGES_MAX)
    return _page(await make(req, "refs", rev, version=req.register.position.version, page=page, query=_sought(req)), "refs")


async def make(req: PageRequest, kind: str, rev: Rev, path: str = "", **options: Any) -> Made:
    """Runs a job for this repository in a worker process. Raises ``Busy``, ``ReadRefused``, ``FetchFailed``."""
    contents, register = req.service.contents, req.register
    folder = await contents.folder(register)
    job = Job(kind, str(folder.path), str(req.name), folder.copy, rev.word, rev.oid, path, root=req.root, **options)
    made = await _unless_gone(req, job)
    await contents.check(register)
    if made.unreadable:
        contents.doubt(register, made.unreadable)
        raise FetchFailed(made.unreadable)
    return made


async def _unless_gone(req: PageRequest, job: Job) -> Made:
    """Runs the job, or dequeues it if the client disconnects. A started job finishes, as replacing its worker costs more."""

    async def watch() -> None:
        while (await req.request.receive())["type"] != "http.disconnect":
            pass
        limit.reschedule(0)

    try:
        async with asyncio.timeout(None) as limit:
            watching = asyncio.create_task(watch())
            try:
                return await req.workers.make(job, req.client if req.signed_in else None, watching.cancel)
            finally:
                watching.cancel()
    except TimeoutError:
        if limit.expired():
            raise ClientDisconnect from None
        raise


def _sought(req: PageRequest) -> str:
    query = req.query("q").strip()[:QUERY_LENGTH_MAX]
    return query if fits(query.replace("\\", "")) else ""


def _diff_options(req: PageRequest) -> dict[str, Any]:
    return {"ignore_spaces": req.query("w") == "1", "file": req.number("file", 0, PAGES_MAX)}


def _page(made: Made, tab: str) -> Page:
    return Page(made.title, made.html, made.status, tab)


async def _with_bar(
    req: PageRequest, kind: str, rev: Rev, path: str, *, front: bool = False, **options: Any
) -> Page | Response:
    """Renders a page with its navigation bar. The bar is built separately, as its branch menu changes when the body does not.

    The bar does not know whether another branch has the path. Such links carry ``or=top``, and fall back to the top folder.
    """
    made = await make(req, kind, rev, path, **options)
    page = _page(made, "log" if kind == "log" else "files")
    links = req.links.at(rev.word)
    if req.query("or") == "top" and rev.oid:
        return RedirectResponse(links.to("files") if made.status == 404 else links.to(kind, path), 302)
    page.rev = rev.word if made.commit and rev != rev_of(req.register, "HEAD") else ""
    bar = req.render(
        "bar.html",
        kind=kind,
        links=links,
        path=path,
        made=made,
        known=bool(rev.oid),
        front=front,
        branches=branches(req.register),
    )
    page.html, page.title = bar + made.html, "" if front else made.title
    return page
