"""Pages that show the content of a repository. Each names a job; a process apart makes the middle (``node/pages``)."""

import asyncio
from typing import Any

from starlette.requests import ClientDisconnect
from starlette.responses import RedirectResponse, Response

from api.web.look import Look, Nothing, Page
from api.web.places import Rev, branches, default_branch, guess, place_of, qualified, rev_of
from node.access.rules import Right
from node.pages.jobs import Job, Made
from node.pages.links import fits
from node.ports.errors import FetchBroke

PAGES_MAX = 100_000
QUERY_LENGTH_MAX = 200


async def front(look: Look) -> Page | Response:
    if not (rev := _default(look)).oid:
        return look.page("empty.html", "", tab="files", branch=default_branch(look.register))
    return await _with_bar(look, "files", rev, "", front=True)


def _default(look: Look) -> Rev:
    """The default branch, or another one if it was never pushed."""
    rev = rev_of(look.register, "HEAD")
    return rev if rev.oid else rev_of(look.register, next(iter(branches(look.register)), "HEAD"))


async def files(look: Look) -> Page | Response:
    rev, path = place_of(look.register, look.parts["place"])
    return await _with_bar(look, "files", rev, path, source=look.query("source") == "1")


async def of_other_servers(look: Look) -> Response:
    """Redirects GitHub's and Gitea's addresses of files."""
    found = (qualified if look.parts["form"] == "src" else guess)(look.register, look.parts["place"])
    if found is None:
        raise Nothing
    rev, path = found
    if rev.oid and rev_of(look.register, rev.word) != rev:  # a ref is named like this abbreviated id
        if not (oid := (await make(look, "archive", rev)).oid):
            raise Nothing
        rev = Rev(oid, oid)
    return RedirectResponse(look.links.at(rev.word).to("raw" if look.query("raw") else "files", path), 302)


async def log(look: Look) -> Page | Response:
    place = look.parts["place"]
    rev, path = place_of(look.register, place) if place else (_default(look), "")
    if not look.register.refs or not (place or rev.oid):
        return await front(look)
    page = look.number("page", 1, PAGES_MAX)
    if page > 1:
        await look.service.access.require(look.by, Right.READ, look.name.key)
    return await _with_bar(look, "log", rev, path, page=page)


async def find(look: Look) -> Page | Response:
    rev, path = place_of(look.register, look.parts["place"])
    return await _with_bar(look, "find", rev, path, query=_sought(look), names_only=bool(look.query("names")))


async def blame(look: Look) -> Page | Response:
    return await _with_bar(look, "blame", *place_of(look.register, look.parts["place"]))


async def commit(look: Look) -> Page:
    """It names the branches that have the commit, so it depends on the version."""
    rev = rev_of(look.register, look.parts["rev"])
    return _page(await make(look, "commit", rev, version=look.register.position.version, **_diff_options(look)), "log")


async def compare(look: Look) -> Page:
    base, rev = (rev_of(look.register, look.parts[part] or "HEAD") for part in ("base", "rev"))
    return _page(await make(look, "compare", rev, base=base.word, base_oid=base.oid, **_diff_options(look)), "refs")


async def refs(look: Look) -> Page:
    rev, page = Rev(look.register.head, rev_of(look.register, "HEAD").oid), look.number("page", 1, PAGES_MAX)
    return _page(await make(look, "refs", rev, version=look.register.position.version, page=page, query=_sought(look)), "refs")


async def make(look: Look, kind: str, rev: Rev, path: str = "", **options: Any) -> Made:
    """Raises ``Busy``, ``ReadRefused``, ``FetchBroke``."""
    contents, register = look.service.contents, look.register
    folder = await contents.folder(register)
    job = Job(kind, str(folder.path), register.name, folder.copy, rev.word, rev.oid, path, root=look.root, **options)
    made = await _unless_gone(look, job)
    await contents.check(register)
    if made.unreadable:
        contents.doubt(register, made.unreadable)
        raise FetchBroke(made.unreadable)
    return made


async def _unless_gone(look: Look, job: Job) -> Made:
    """A reader who hangs up loses his place in the queue. A page that is begun is finished: a new process costs more."""

    async def watch() -> None:
        while (await look.request.receive())["type"] != "http.disconnect":
            pass
        limit.reschedule(0)

    try:
        async with asyncio.timeout(None) as limit:
            watching = asyncio.create_task(watch())
            try:
                return await look.workers.make(job, look.client if look.signed_in else None, watching.cancel)
            finally:
                watching.cancel()
    except TimeoutError:
        if limit.expired():
            raise ClientDisconnect from None
        raise


def _sought(look: Look) -> str:
    query = look.query("q").strip()[:QUERY_LENGTH_MAX]
    return query if fits(query.replace("\\", "")) else ""


def _diff_options(look: Look) -> dict[str, Any]:
    return {"ignore_spaces": look.query("w") == "1", "file": look.number("file", 0, PAGES_MAX)}


def _page(made: Made, tab: str) -> Page:
    return Page(made.title, made.html, made.status, tab)


async def _with_bar(look: Look, kind: str, rev: Rev, path: str, *, front: bool = False, **options: Any) -> Page | Response:
    """The bar has the menu of branches, which changes while the middle stays.

    The bar does not know whether another branch has the path. Such links carry ``or=top``, and fall back to the top folder.
    """
    made = await make(look, kind, rev, path, **options)
    page = _page(made, "log" if kind == "log" else "files")
    links = look.links.at(rev.word)
    if look.query("or") == "top" and rev.oid:
        return RedirectResponse(links.to("files") if made.status == 404 else links.to(kind, path), 302)
    page.rev = rev.word if made.commit and rev != rev_of(look.register, "HEAD") else ""
    bar = look.render(
        "bar.html",
        kind=kind,
        links=links,
        path=path,
        made=made,
        known=bool(rev.oid),
        front=front,
        branches=branches(look.register),
    )
    page.html, page.title = bar + made.html, "" if front else made.title
    return page
