"""Pages that show a repository's content.
Each handler defines a job, and a worker renders the body (``node/service/workers/html``)."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any

from starlette.responses import RedirectResponse, Response

from api.shared.jobs import QUERY_LENGTH_MAX, jobs_of, run_page
from api.shared.request import PAGES_MAX
from api.shared.revisions import (
    Rev,
    branches,
    default_branch,
    guess,
    qualified,
    rev_and_path,
    rev_of,
    tag_object,
)
from api.web import autolinks
from api.web.browse import code_owners
from api.web.browse.diffs import choices_of, layout_redirect
from api.web.editing.place import is_editable
from api.web.page_request import NotFound, Page, PageRequest
from api.web.pulls import links as pull_links
from api.web.pulls.viewed import Viewer
from api.web.refs.offers import with_buttons
from node.common.search import parser
from node.records.access.rules import Right
from node.service.workers.charsets import visible
from node.service.workers.html.job import PageResult
from node.service.workers.jobs import IndexPlace
from node.service.workers.links import fits

MISSING_WAIT_S = 0.25
"""How long the front page waits for the list of missing large files.
If the list is not ready, a later visit shows it."""

_ANCESTOR = re.compile(r"(?P<start>[^~^]+)(?P<steps>(?:[~^][0-9]{0,4}){1,10})")


async def front(req: PageRequest) -> Page | Response:
    rev = _default(req)
    if not rev.oid:
        record = req.service.access.state.repository(req.register.repository)
        branch = default_branch(req.register)
        may_write = Viewer(req).may_write
        return req.page(
            "empty.html", "", tab="files", record=record, branch=branch, may_write=may_write
        )
    return await _with_bar(req, "files", rev, "", front=True)


def _default(req: PageRequest) -> Rev:
    """Returns the default branch, or another branch if the default branch was never pushed."""
    rev = rev_of(req.refs, "HEAD")
    if rev.oid:
        return rev
    first_branch = next(iter(branches(req.register)), "HEAD")
    return rev_of(req.refs, first_branch)


async def files(req: PageRequest) -> Page | Response:
    rev, path = rev_and_path(req.refs, req.parts["location"])
    return await _with_bar(req, "files", rev, path, source=_wants_source(req))


def _wants_source(req: PageRequest) -> bool:
    """Links to a line of a rendered file have ``plain`` on GitHub, and ``display`` on Gitea."""
    return "1" in (req.query("source"), req.query("plain")) or req.query("display") == "source"


async def of_other_servers(req: PageRequest) -> Response:
    """Redirects file URLs that are in GitHub's or Gitea's format."""
    parse = qualified if req.parts["form"] == "src" else guess
    found = parse(req.refs, req.parts["location"])
    if found is None:
        raise NotFound
    rev, path = found
    if rev.oid and rev_of(req.refs, rev.word) != rev:
        # A ref has the same name as this short id, so use the full id.
        oid = (await run_page(req, "archive", rev)).oid
        if not oid:
            raise NotFound
        rev = Rev(oid, oid)
    kind = "raw" if req.query("raw") else "files"
    query = "?source=1" if kind == "files" and _wants_source(req) else ""
    return RedirectResponse(req.links.at(rev.word).to(kind, path) + query, 302)


async def log(req: PageRequest) -> Page | Response:
    location = req.parts["location"]
    rev, path = rev_and_path(req.refs, location) if location else (_default(req), "")
    if not req.register.refs or not (location or rev.oid):
        return await front(req)
    page = req.number("page", 1, PAGES_MAX)
    if page > 1:
        await req.service.access.require(req.by, Right.READ, req.name.key)
    return await _with_bar(req, "log", rev, path, page=page)


async def find(req: PageRequest) -> Page | Response:
    rev, path = rev_and_path(req.refs, req.parts["location"])
    return await _with_bar(
        req,
        "find",
        rev,
        path,
        query=req.query("q").strip()[: parser.LENGTH_MAX + 1],
        names_only=bool(req.query("names")),
        start=req.number("start", 0, 10**9),
        index=IndexPlace(str(req.config.data_dir), req.register.repository),
    )


async def blame(req: PageRequest) -> Page | Response:
    rev, path = rev_and_path(req.refs, req.parts["location"])
    return await _with_bar(req, "blame", rev, path, plain_blame=req.query("plain") == "1")


async def commit(req: PageRequest) -> Page | Response:
    """Shows a commit and the branches that contain it.
    The page therefore depends on the repository's version."""
    if redirect := layout_redirect(req):
        return redirect
    rev = await resolved(req, req.parts["rev"])
    tag_oid = tag_object(req.refs, rev)
    version = req.register.position.version
    options: dict[str, Any] = {"choices": choices_of(req)}
    options["autolinks"] = autolinks.for_reader(req)
    if req.service.pulls.advice.has_closed(req.register):
        options["base_oid"] = rev_of(req.refs, "HEAD").oid or rev.oid
    page = await _streamed(req, "log", "commit", rev, tag_oid=tag_oid, version=version, **options)
    return await pull_links.of_commit(req, page)


async def compare(req: PageRequest) -> Page | Response:
    """As in ``git diff``, ``A...B`` begins at the merge base, and ``A..B`` at ``A`` itself."""
    if redirect := layout_redirect(req):
        return redirect
    left, right = req.parts["base"], req.parts["rev"]
    is_direct = not left and ".." in right
    if is_direct:
        left, _, right = right.partition("..")
    base = await resolved(req, left or "HEAD")
    rev = await resolved(req, right or "HEAD")
    options: dict[str, Any] = {"choices": choices_of(req)}
    options["is_direct"] = is_direct
    options["commits_page"] = req.number("commits", 1, PAGES_MAX)
    page = await _streamed(
        req, "refs", "compare", rev, base=base.word, base_oid=base.oid, **options
    )
    return await pull_links.of_comparison(req, page, base, rev)


async def refs(req: PageRequest) -> Page:
    rev = Rev(req.register.head, rev_of(req.refs, "HEAD").oid)
    page = req.number("page", 1, PAGES_MAX)
    version = req.register.position.version
    query = _search_text(req)
    listed = await _streamed(req, "refs", "refs", rev, version=version, page=page, query=query)
    return await with_buttons(req, await pull_links.of_branches(req, listed))


async def resolved(req: PageRequest, word: str) -> Rev:
    """Like ``rev_of``, but also finds an ancestor such as ``main~3``, and names it by its ID."""
    found = _ANCESTOR.fullmatch(word)
    if found is None:
        return rev_of(req.refs, word)
    start = rev_of(req.refs, found["start"])
    oid = start.oid and (await run_page(req, "ancestor", start, steps=found["steps"])).commit
    return Rev(oid or word, oid)


def _search_text(req: PageRequest) -> str:
    query = req.query("q").strip()[:QUERY_LENGTH_MAX]
    return query if fits(query.replace("\\", "")) else ""


async def _streamed(
    req: PageRequest,
    tab: str,
    kind: str,
    rev: Rev,
    path: str = "",
    add_bar: Callable[[Page, PageResult], object] = lambda page, result: None,
    **options: Any,
) -> Page:
    """Renders a page, and shows a preview while it is slow."""

    def page_of(result: PageResult, note: bytes = b"") -> Page:
        page = Page(result.title, note + result.html, result.status, tab)
        page.has_diff = kind in ("commit", "compare")
        page.is_search = kind == "find"
        add_bar(page, result)
        return page

    def preview_of(result: PageResult | None) -> Page:
        message = "Searching…" if kind == "find" else "Reading the history…"
        if result is None:
            message = "Waiting for other slow requests…"
        page = page_of(result or PageResult(), req.render("working.html", message=message))
        page.title = page.title or visible(path)
        return page

    def on_slow(result: PageResult | None) -> None:
        req.show_preview(partial(preview_of, result))

    return page_of(await run_page(req, kind, rev, path, on_slow, **options))


async def _with_bar(
    req: PageRequest, kind: str, rev: Rev, path: str, *, front: bool = False, **options: Any
) -> Page | Response:
    """Renders a page with its navigation bar. The bar is built separately, because its branch menu
    can change independently.

    The menu links to the same path on other branches, where it may not exist. ``or=top`` then
    redirects to the root directory.
    """
    if not rev.oid:
        rev = await resolved(req, rev.word)
    links = req.links.at(rev.word)
    if req.query("or") == "top" and rev.oid:
        result = await run_page(req, kind, rev, path, **options)
        url = links.to("files") if result.status == 404 else links.to(kind, path)
        return RedirectResponse(url, 302)

    missing_count = 0
    if front:
        lost = req.service.files.losses.last_seen(req.register)
        missing = await req.service.missing_files.of(req.register, MISSING_WAIT_S, lost)
        missing_count = len(missing.files)

    notice = await code_owners.notice(req, jobs_of(req), rev.oid, path) if kind == "files" else b""

    def add_bar(page: Page, result: PageResult) -> None:
        bar = req.render(
            "bar.html",
            kind=kind,
            links=links,
            path=path,
            result=result,
            known=bool(rev.oid),
            front=front,
            is_editable=kind == "files" and fits(path) and is_editable(req, rev),
            record=req.service.access.state.repository(req.register.repository),
            outposts=req.service.outposts.of(req.register.repository) if front else (),
            missing=missing_count,
            branches=branches(req.register),
        )
        page.html = bar + (notice if result.is_file else b"") + page.html
        page.title = "" if front else result.title
        is_found = result.commit or (result.status == 200 and not result.html)
        page.rev = rev.word if is_found and rev != rev_of(req.refs, "HEAD") else ""

    tab = "log" if kind == "log" else "files"
    return await _streamed(req, tab, kind, rev, path, add_bar, **options)
