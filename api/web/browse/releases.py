"""The pages of releases, and the addresses of their assets."""

from contextlib import suppress
from http import HTTPStatus

from markupsafe import Markup
from starlette.responses import JSONResponse, RedirectResponse
from starlette.types import ASGIApp

from api.problems import problem
from api.shared.headers import GUARDS
from api.shared.jobs import run_page
from api.shared.releases import download_asset, visible_releases
from api.shared.request import PAGES_MAX
from api.shared.revisions import rev_of
from api.web.page_request import Page, PageRequest
from api.web.refs.offers import may_create
from node.common.ports.errors import Busy
from node.service.metadata.releases import Release, latest_of
from node.service.workers.jobs import RESULT_BYTES_MAX

SHOWN = 10


async def index(req: PageRequest) -> Page:
    releases = await visible_releases(req)
    page = req.number("page", 1, PAGES_MAX)
    shown = releases[(page - 1) * SHOWN : page * SHOWN]
    return await _page(
        req, "Releases", shown, latest_of(releases), page=page, more=len(releases) > page * SHOWN
    )


async def one(req: PageRequest) -> Page | ASGIApp:
    releases = await visible_releases(req)
    release = _named(req, releases)
    if not release:
        raise problem("content-absent", "This release does not exist.")
    if not req.parts["tag"]:
        return RedirectResponse(req.links.release(release.address), 302, GUARDS)
    # GoReleaser's install scripts read the tag from this answer.
    if req.request.headers.get("accept") == "application/json":
        return JSONResponse({"id": release.id, "tag_name": release.tag}, headers=GUARDS)
    return await _page(
        req,
        f"Release {release.name or release.tag}",
        [release],
        latest_of(releases),
        page=1,
        more=False,
    )


async def asset(req: PageRequest) -> ASGIApp:
    release = _named(req, await visible_releases(req))
    found = release and next(
        (each for each in release.assets if each.name == req.parts["name"]), None
    )
    if found:
        return await download_asset(req, found)
    raise problem("content-absent", "This release or its file does not exist.")


def _named(req: PageRequest, releases: list[Release]) -> Release | None:
    """Returns the release whose tag is in the URL. If the URL has no tag, returns the latest
    release."""
    tag = req.parts["tag"] or req.parts.get("bare_tag")
    return (
        next((each for each in releases if each.address == tag), None)
        if tag
        else latest_of(releases)
    )


async def _page(
    req: PageRequest,
    title: str,
    shown: list[Release],
    latest: Release | None,
    *,
    page: int,
    more: bool,
) -> Page:
    notes = await _rendered_notes(req, shown)
    return req.page(
        "releases.html",
        title,
        tab="releases",
        releases=shown,
        notes=notes,
        latest=latest,
        may_publish=may_create(req, "tag"),
        page=page,
        more=more,
    )


async def _rendered_notes(req: PageRequest, releases: list[Release]) -> dict[int, Markup]:
    """Renders notes within the page's limits on time and size, the shortest first.
    The page shows the others as plain text."""
    notes = {}
    left_bytes = RESULT_BYTES_MAX
    with suppress(Busy):
        for release in sorted(
            (each for each in releases if each.body), key=lambda each: len(each.body or "")
        ):
            rev = rev_of(req.refs, release.target if release.draft else f"refs/tags/{release.tag}")
            result = await run_page(req, "notes", rev, text=release.body)
            if result.status == HTTPStatus.OK and len(result.html) <= left_bytes:
                notes[release.id] = Markup(result.html.decode())
                left_bytes -= len(result.html)
    return notes
