"""Releases and their assets. Drafts are visible only to clients with write access.
So is a release whose tag is missing, which they see as a draft with ``tag_missing``."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from operator import attrgetter
from typing import Annotated, Literal
from urllib.parse import quote

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import asdict, replace
from starlette.requests import ClientDisconnect
from starlette.responses import Response
from starlette.types import ASGIApp

from api.git.body import BodyRefused, ClientGone, RequestBody
from api.github.imported import Imported, check_importer, imported_in_query
from api.github.pushes import require_committed
from api.github.repositories import user_of
from api.github.request import ApiRequest
from api.github.statuses import commit_of
from api.lfs.problems import lfs_problem, problem_of
from api.problems import problem
from api.shared.releases import (
    NOTES_LENGTH_MAX,
    check_right,
    download_asset,
    file_name,
    has_tag,
    push_release,
    tag_ref,
    visible_releases,
)
from api.shared.revisions import default_branch
from node.common.ports.errors import DiskFull, FileRefused
from node.common.text.asset_name import NAME_LENGTH_MAX
from node.protocol.features import Feature
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import LargeFile
from node.service.github.values import Json, timestamp
from node.service.metadata.edits import NewTag
from node.service.metadata.latest import UNRANKED, rank_of
from node.service.metadata.records import created_ms_of
from node.service.metadata.releases import (
    Asset,
    Change,
    Release,
    changing,
    check_release,
    latest_of,
    withholding,
)
from node.service.workers.objects.calls import CallResult

_NO_HASH = Digest("0" * 64)
_Name = Annotated[str, Meta(max_length=NAME_LENGTH_MAX)]


class _Fields(Struct):
    """The body of a request that creates or edits a release. ``None`` leaves a field unchanged."""

    tag: Annotated[str, Meta(min_length=1)] | None = msgspec.field(default=None, name="tag_name")
    target: _Name | None = msgspec.field(default=None, name="target_commitish")
    name: _Name | None = None
    body: Annotated[str, Meta(max_length=NOTES_LENGTH_MAX)] | None = None
    draft: bool | None = None
    prerelease: bool | None = None
    make_latest: Literal["true", "false", "legacy"] | bool | None = None
    generate_release_notes: bool | None = None
    discussion_category_name: str | None = None
    imported: Imported | None = None

    def applied(self, old: Release, releases: Sequence[Release], now_ms: int) -> Release:
        given = {
            name: value
            for name, value in asdict(self).items()
            if value is not None and hasattr(old, name)
        }
        given["target"] = self.target or old.target
        new = replace(old, **given)
        if imported := self.imported:
            published_ms = imported.published_ms or old.published_ms
            new = replace(
                new,
                origin=imported.origin,
                author=imported.author or old.author,
                published_ms=published_ms,
            )
        new = replace(new, published_ms=0 if new.draft else new.published_ms or now_ms)
        make_latest = "" if self.make_latest is None else str(self.make_latest).lower()
        return replace(new, latest_ms=rank_of(old, new, make_latest, releases, now_ms))


async def index(req: ApiRequest) -> Response:
    found = req.page_of(await visible_releases(req))
    body = await asyncio.to_thread(
        lambda: msgspec.json.encode([_shown(req, each) for each in found])
    )
    return req.answer(CallResult(body))


async def show(req: ApiRequest) -> Response:
    return req.answer(_shown(req, await _release(req)))


async def create(req: ApiRequest) -> Response:
    asked = req.decode_body(_Fields)
    if not asked.tag:
        raise problem("invalid-request", "Invalid request: tag_name is required.")
    await req.read_repository()
    target = default_branch(req.register)
    blank = Release(id=0, tag=asked.tag, target=target, author=req.login, latest_ms=UNRANKED)
    release = await _save(req, blank, asked)
    req.headers["location"] = f"{req.api_url}/releases/{release.id}"
    return req.answer(_shown(req, release), 201)


async def update(req: ApiRequest) -> Response:
    old = await _release(req)
    release = await _save(req, old, req.decode_body(_Fields))
    return req.answer(_shown(req, release))


async def delete(req: ApiRequest) -> Response:
    release = await _release(req)
    await _write(req, release, lambda old, *_: replace(old, deleted=True))
    return req.answer(None, 204)


async def assets(req: ApiRequest) -> Response:
    release = await _release(req)
    return req.answer([_shown_asset(req, release, asset) for asset in req.page_of(release.assets)])


async def show_asset(req: ApiRequest) -> ASGIApp:
    release, asset = await _asset(req)
    if "application/octet-stream" in req.request.headers.get("accept", ""):
        return await download_asset(req, asset)
    return req.answer(_shown_asset(req, release, asset))


async def upload_asset(req: ApiRequest) -> Response:
    """Streams the body into a large file, and then adds the asset to the release. A stored file
    counts toward quotas, so the asset is checked before the body is read, and again before the file
    is stored.

    Unlike on GitHub, ``replaces`` names an asset that the same change removes, and ``digest``
    states the expected content."""
    release = await _release(req)
    asset = await _announced_asset(req)
    files = req.service.files
    body = RequestBody(req.request.receive, dict(req.request.headers.raw), req.config)
    account = req.who.holder.partition("/")[0]

    def add(old: Release, _: Sequence[Release], now_ms: int) -> Release:
        kept = (each for each in old.assets if str(each.id) != req.query("replaces"))
        by_id = sorted((*kept, replace(asset, id=now_ms)), key=attrgetter("id"))
        return replace(old, assets=tuple(by_id))

    async def check() -> None:
        check_right(req, release)
        edit = changing(release, add, req.service.access.state.level)
        await req.service.metadata.check(req.register, edit, asset.size_bytes)

    async def checked(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        nonlocal release
        async for piece in pieces:
            yield piece
        # A retry must not overtake the first upload.
        key = f"{req.register.repository} {release.id} {asset.name}"
        await stack.enter_async_context(req.backend.turns.turn(key, req.client))
        release = await _release(req)
        await check()

    async def before_storing(file: LargeFile) -> None:
        if req.query("digest") not in ("", f"sha256:{file.sha256}"):
            raise problem(
                "invalid-request",
                f"The asset does not match its digest: sha256:{file.sha256} has arrived.",
            )
        if release.draft and Feature.REMOVED_ASSETS.allowed_at(req.service.access.state.level):
            edit = withholding(file.sha256)
            outcome, _ = await req.service.metadata.write(await req.target(), edit, by=req.by)
            require_committed(req, outcome)

    await check()
    async with AsyncExitStack() as stack:
        try:
            size = asset.size_bytes
            async with aclosing(body.pieces(size, "the asset")) as pieces:
                outcome, file = await files.upload_unhashed(
                    req.register,
                    size,
                    checked(pieces),
                    by=req.by,
                    account=account,
                    before_storing=before_storing,
                )
        except ClientGone as error:
            raise ClientDisconnect from error
        except (BodyRefused, FileRefused, DiskFull) as error:
            raise problem_of(error) from error

        require_committed(req, outcome)
        release = await _release(req)
        asset = replace(asset, sha256=file.sha256)
        release = await _write(req, release, add, uploaded=[asset])
    added = next(each for each in release.assets if each.name == asset.name)
    return req.answer(_shown_asset(req, release, added), 201)


async def _announced_asset(req: ApiRequest) -> Asset:
    """Returns the asset that an upload's headers and query describe. It has no ID or hash yet."""
    headers = req.request.headers
    length = headers.get("content-length", "")
    content_type = headers.get("content-type") or "application/octet-stream"
    if not (length.isdecimal() and len(length) < 19) or "content-encoding" in headers:
        raise lfs_problem("length-required")
    if not int(length) or max(len(req.query("label")), len(content_type)) > NAME_LENGTH_MAX:
        raise problem(
            "invalid-request",
            f"The asset is empty, or its label or type exceeds {NAME_LENGTH_MAX} characters.",
        )

    asset = Asset(
        id=0,
        name=file_name(req.query("name")),
        label=req.query("label"),
        content_type=content_type,
        sha256=_NO_HASH,
        size_bytes=int(length),
        uploader=req.login,
    )
    imported = imported_in_query(req)
    if imported:
        await check_importer(req)
        asset = replace(asset, origin=imported.origin, uploader=imported.author or req.login)
    return asset


async def delete_asset(req: ApiRequest) -> Response:
    release, asset = await _asset(req)

    def remove(old: Release, *_: object) -> Release:
        return replace(old, assets=tuple(each for each in old.assets if each.id != asset.id))

    await _write(req, release, remove)
    return req.answer(None, 204)


async def _releases(req: ApiRequest) -> list[Release]:
    if not req.reads:
        await req.read_repository()
    return await visible_releases(req)


async def _release(req: ApiRequest) -> Release:
    """Returns the release that the path names: by its tag, by its ID, or as ``latest``."""
    releases = await _releases(req)
    tag = req.parts.get("tag")
    word = req.parts.get("release")
    named = (
        each for each in releases if str(each.id) == word or (each.tag == tag and not each.draft)
    )
    found = latest_of(releases) if word == "latest" and req.reads else next(named, None)
    if found:
        return found
    raise problem("content-absent", "Not Found")


async def _asset(req: ApiRequest) -> tuple[Release, Asset]:
    for release in await _releases(req):
        for asset in release.assets:
            if str(asset.id) == req.parts["asset"]:
                return release, asset
    raise problem("content-absent", "Not Found")


async def _save(req: ApiRequest, old: Release, asked: _Fields) -> Release:
    """Creates or edits a release. If publishing creates the tag, one change writes both. An import
    never creates a tag, because only the source knows its commit."""
    if asked.generate_release_notes or asked.discussion_category_name:
        raise problem(
            "invalid-request",
            "gitquorum cannot generate release notes or discussions: write the notes yourself.",
        )

    if old.lacks_tag and asked.draft is None and asked.tag not in (None, old.tag):
        asked = replace(asked, draft=True)  # the client has seen a draft, and does not publish it
    new = asked.applied(old.as_stored(), (), 1)
    check_right(req, old, new)
    check_release(new, await visible_releases(req))
    if asked.imported:
        await check_importer(req)
        return await _write(req, old, asked.applied)

    is_published_again = old.lacks_tag and asked.draft is False
    is_new = new.tag != old.tag or not old.published_ms
    publishes_tag = not new.draft and (is_new or is_published_again)
    tag = await _missing_tag(req, new) if publishes_tag else None
    return await _write(req, old, asked.applied, tag=tag)


async def _missing_tag(req: ApiRequest, release: Release) -> NewTag | None:
    """Returns the tag to create for the release, or ``None`` if it exists."""
    ref = tag_ref(release)
    if await has_tag(req, release, req.read_repository):
        return None
    oid = await commit_of(req, release.target)
    if not oid:
        raise problem(
            "invalid-request",
            f"Invalid target_commitish: there is no branch or commit {release.target}.",
        )
    return NewTag(ref, Oid(oid), partial(push_release, req, await req.target()))


async def _write(
    req: ApiRequest,
    old: Release,
    change: Change,
    *,
    tag: NewTag | None = None,
    uploaded: Sequence[Asset] = (),
) -> Release:
    check_right(req, old)
    edit = changing(old, change, req.service.access.state.level, tag=tag, uploaded=uploaded)
    outcome, release = await req.service.metadata.write(await req.target(), edit, by=req.by)
    require_committed(req, outcome)
    return release if tag else release.as_shown(req.register.refs)


def _shown(req: ApiRequest, release: Release) -> Json:
    url = f"{req.api_url}/releases/{release.id}"
    tag = quote(f"refs/tags/{release.tag}")
    return {
        "url": url,
        "assets_url": f"{url}/assets",
        "upload_url": f"{url}/assets{{?name,label}}",
        "html_url": f"{req.web_url}/releases/tag/{quote(release.address)}",
        **{
            f"{form}_url": None if release.draft else f"{req.api_url}/{form}/{tag}"
            for form in ("tarball", "zipball")
        },
        "node_id": f"RE_{release.id}",
        "tag_name": release.tag,
        "target_commitish": release.target,
        **{name: getattr(release, name) for name in ("id", "name", "body", "draft", "prerelease")},
        "immutable": False,
        "created_at": timestamp(created_ms_of(release) // 1000),
        "updated_at": timestamp(release.updated_ms // 1000),
        "published_at": None if release.draft else timestamp(release.published_ms // 1000),
        "author": user_of(req, release.author),
        "assets": [_shown_asset(req, release, asset) for asset in release.assets],
        **({"imported": release.origin} if release.origin else {}),
        **({"tag_missing": True} if release.lacks_tag else {}),
    }


def _shown_asset(req: ApiRequest, release: Release, asset: Asset) -> Json:
    return {
        "url": f"{req.api_url}/releases/assets/{asset.id}",
        "browser_download_url": (
            f"{req.web_url}/releases/download/{quote(release.address)}/{quote(asset.name)}"
        ),
        "node_id": f"RA_{asset.id}",
        **{name: getattr(asset, name) for name in ("id", "name", "label", "content_type")},
        "state": "uploaded",
        "size": asset.size_bytes,
        "digest": f"sha256:{asset.sha256}",
        "download_count": 0,
        **dict.fromkeys(("created_at", "updated_at"), timestamp(created_ms_of(asset) // 1000)),
        "uploader": user_of(req, asset.uploader),
        **({"imported": asset.origin} if asset.origin else {}),
    }
