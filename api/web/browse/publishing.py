"""The page that publishes a release.

The files are stored first. One write then makes the release with its assets and its tag, so nobody
sees it unfinished, and a failure leaves no draft behind.
"""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace
from starlette.responses import Response

from api.shared.releases import (
    NOTES_LENGTH_MAX,
    check_right,
    file_name,
    has_tag,
    push_release,
    tag_ref,
    visible_releases,
)
from api.shared.revisions import branches, default_branch
from api.web import forms, large_uploads
from api.web.forms import UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import FormKind, Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.forms import PullForm
from api.web.refs.creation import new_ref, start_of
from api.web.uploads import Upload
from node.common.ports.errors import EditRefused
from node.common.text.asset_name import NAME_LENGTH_MAX
from node.protocol.features import Feature
from node.records.pulls.people import login_of
from node.service.metadata.edits import NewTag
from node.service.metadata.latest import UNRANKED, rank_of
from node.service.metadata.releases import Asset, Release, changing, with_ids, withholding

FORM = FormKind(bytes_max=2 * 1024**2, has_key=True, has_files=True)


async def ask(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    start = req.query("target") or default_branch(req.register)
    return req.page(
        "release_new.html",
        "New release",
        status=typed.status,
        tab="releases",
        typed=typed,
        fields={"name": req.query("tag"), "from": start, **typed.fields},
        branches=branches(req.register),
    )


async def publish(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"publish": _publish_once}, ask)


async def _publish_once(req: PageRequest, form: PullForm) -> Response:
    """The tag identifies the release, so a repetition finds that it is there."""
    # The page that gives a form back cannot give back its files.
    if not req.request.headers.get("content-type", "").startswith("multipart/"):
        raise NotDone("Check the release, and publish it.")
    uploads = req.uploads.files()
    release = _described(req, form.fields, uploads)
    try:
        await _publish(req, release, uploads)
    except EditRefused:
        await req.read_again()
        if not any(_is_same(each, release) for each in await visible_releases(req)):
            raise
    form.writes += 1
    return forms.redirect(req.links.release(release.tag))


def _described(req: PageRequest, fields: Fields, uploads: Sequence[Upload]) -> Release:
    tag = fields.get("name", "").strip()
    title = fields.get("title", "").strip()
    notes = fields.get("body", "")
    start = fields.get("from", "").strip()
    if f"refs/tags/{tag}" not in req.register.refs:
        new_ref("tag", tag)
    if max(len(title), len(start)) > NAME_LENGTH_MAX or len(notes) > NOTES_LENGTH_MAX:
        raise EditRefused(
            f"a name may have {NAME_LENGTH_MAX} characters, and the notes {NOTES_LENGTH_MAX:,}"
        )
    author = login_of(req.who)
    return Release(
        id=0,
        tag=tag,
        target=start or default_branch(req.register),
        author=author,
        name=title or None,
        body=notes or None,
        prerelease=bool(fields.get("prerelease")),
        latest_ms=UNRANKED,
        assets=tuple(_asset(each, author) for each in uploads),
    )


def _asset(upload: Upload, uploader: str) -> Asset:
    name = file_name(upload.name)
    if not upload.size_bytes:
        raise EditRefused(f"the file {name} is empty")
    content_type = upload.content_type[:NAME_LENGTH_MAX] or "application/octet-stream"
    return Asset(0, name, "", content_type, upload.file.sha256, upload.size_bytes, uploader)


async def _publish(req: PageRequest, release: Release, uploads: Sequence[Upload]) -> None:
    def published(blank: Release, releases: Sequence[Release], now_ms: int) -> Release:
        assets = tuple(with_ids(release.assets, releases, now_ms))
        new = replace(blank, published_ms=now_ms, assets=assets)
        return replace(new, latest_ms=rank_of(blank, new, "", releases, now_ms))

    metadata = req.service.metadata
    edit_of = partial(changing, release, published, req.service.access.state.level)
    await req.read_again()  # the files may have taken long to arrive
    check_right(req, release)
    await metadata.check(req.register, edit_of(), 0)
    tag = None
    if not await has_tag(req, release, req.read_again):
        oid = await start_of(req, release.target)
        tag = NewTag(tag_ref(release), oid, partial(push_release, req, req.name))

    await _store(req, uploads)
    check_right(req, release)
    outcome, _ = await metadata.write(
        req.name, edit_of(tag=tag, uploaded=release.assets), by=req.by
    )
    forms.check(req, outcome)


async def _store(req: PageRequest, uploads: Sequence[Upload]) -> None:
    """Stores the files that the repository lacks. They are private until the release lists them."""
    service = req.service
    wanted = await large_uploads.wanted(req, req.register, uploads)
    new = [each.file.sha256 for each in wanted if each.file.sha256 not in req.register.files]
    if new and Feature.REMOVED_ASSETS.allowed_at(service.access.state.level):
        outcome, _ = await service.metadata.write(req.name, withholding(*new), by=req.by)
        forms.check(req, outcome)
    if wanted:
        await large_uploads.store(req, req.register, wanted)
        await req.read_again()


def _is_same(found: Release, sent: Release) -> bool:
    def stated(release: Release) -> tuple[object, ...]:
        files = [(each.name, each.sha256) for each in release.assets]
        return release.tag, release.author, release.name, release.body, release.prerelease, files

    return not found.draft and stated(found) == stated(sent)
