"""Releases and their assets. Drafts are visible only to clients with write access."""

import asyncio
import re
from collections.abc import Callable
from contextlib import aclosing
from typing import Annotated, Literal
from urllib.parse import quote

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import asdict, replace
from starlette.requests import ClientDisconnect
from starlette.responses import Response
from starlette.types import ASGIApp

from api.git.body import BodyRefused, ClientGone, RequestBody
from api.github.pushes import require_committed, write_ref
from api.github.request import ApiRequest
from api.github.statuses import commit_of, user_of
from api.lfs.problems import lfs_problem, problem_of
from api.problems import problem
from api.web.releases import download_asset, visible_releases
from api.web.revisions import default_branch
from node.access import protect
from node.ports.errors import DiskFull, FileRefused
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Digest, RefName
from node.protocol.model.names import check_writable_ref
from node.service.metadata.releases import Asset, Release, changing, check_release, latest_of
from node.workers.objects.calls import CallResult
from node.workers.objects.shapes import Json, timestamp

TAG_POLLS, TAG_POLL_S = 20, 0.25
"""A tag that was pushed to an outpost reaches the home region later. These values set how long a release waits for it."""
NAME_LENGTH_MAX = 255

_Name = Annotated[str, Meta(max_length=NAME_LENGTH_MAX)]


class _Fields(Struct):
    """The body of a request that creates or edits a release. ``None`` leaves a field unchanged."""

    tag: Annotated[str, Meta(min_length=1)] | None = msgspec.field(default=None, name="tag_name")
    target: _Name | None = msgspec.field(default=None, name="target_commitish")
    name: _Name | None = None
    body: Annotated[str, Meta(max_length=125_000)] | None = None
    draft: bool | None = None
    prerelease: bool | None = None
    make_latest: Literal["true", "false", "legacy"] | bool | None = None
    generate_release_notes: bool | None = None
    discussion_category_name: str | None = None

    def applied(self, old: Release, now_ms: int) -> Release:
        given = {name: value for name, value in asdict(self).items() if value is not None and hasattr(old, name)}
        new = replace(old, **given | {"target": self.target or old.target})
        published_ms = 0 if new.draft else old.published_ms or now_ms
        latest_ms = now_ms if old.latest_ms and published_ms != old.published_ms else old.latest_ms
        chosen = {"true": now_ms, "false": 0, "legacy": published_ms or now_ms}.get(str(self.make_latest).lower(), latest_ms)
        return replace(new, published_ms=published_ms, latest_ms=chosen)


async def index(req: ApiRequest) -> Response:
    found = req.page_of(await visible_releases(req))
    body = await asyncio.to_thread(lambda: msgspec.json.encode([_shown(req, each) for each in found]))
    return req.answer(CallResult(body))


async def show(req: ApiRequest) -> Response:
    return req.answer(_shown(req, await _release(req)))


async def create(req: ApiRequest) -> Response:
    if not (asked := req.decode_body(_Fields)).tag:
        raise problem("invalid-request", "Invalid request: tag_name is required.")
    await req.read_repository()
    release = await _save(req, Release(0, asked.tag, default_branch(req.register), req.login, latest_ms=1), asked)
    req.headers["location"] = f"{req.api_url}/releases/{release.id}"
    return req.answer(_shown(req, release), 201)


async def update(req: ApiRequest) -> Response:
    return req.answer(_shown(req, await _save(req, await _release(req), req.decode_body(_Fields))))


async def delete(req: ApiRequest) -> Response:
    await _write(req, await _release(req), lambda old, _: replace(old, deleted=True), removes=True)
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
    """Streams the body into a large file, and then adds the asset to the release."""
    release, headers, files = await _release(req), req.request.headers, req.service.files
    length, content_type = headers.get("content-length", ""), headers.get("content-type") or "application/octet-stream"
    if not (length.isdecimal() and len(length) < 19) or "content-encoding" in headers:
        raise lfs_problem("length-required")
    if not int(length) or max(len(req.query("label")), len(content_type)) > NAME_LENGTH_MAX:
        raise problem("invalid-request", f"The asset is empty, or its label or type exceeds {NAME_LENGTH_MAX} characters.")
    asset = Asset(0, _file_name(req.query("name")), req.query("label"), content_type, Digest(""), int(length), req.login)
    _check_right(req, release)
    check_release(replace(release, assets=(*release.assets, asset)), [])
    body, account = RequestBody(req.request.receive, dict(headers.raw), req.config), req.who.holder.partition("/")[0]
    try:
        async with aclosing(body.pieces(asset.size_bytes, "the asset")) as pieces:
            outcome, file = await files.upload_unhashed(req.register, asset.size_bytes, pieces, by=req.by, account=account)
    except (BodyRefused, FileRefused, DiskFull) as error:
        raise ClientDisconnect if isinstance(error, ClientGone) else problem_of(error) from error
    require_committed(req, outcome)
    release, asset = await _release(req), replace(asset, sha256=file.sha256)
    release = await _write(req, release, lambda old, now_ms: replace(old, assets=(*old.assets, replace(asset, id=now_ms))))
    return req.answer(_shown_asset(req, release, release.assets[-1]), 201)


async def delete_asset(req: ApiRequest) -> Response:
    release, asset = await _asset(req)
    await _write(req, release, lambda old, _: replace(old, assets=tuple(a for a in old.assets if a != asset)), removes=True)
    return req.answer(None, 204)


async def _releases(req: ApiRequest) -> list[Release]:
    if not req.reads:
        await req.read_repository()
    return await visible_releases(req)


async def _release(req: ApiRequest) -> Release:
    """Returns the release that the path names: by its tag, by its ID, or as ``latest``."""
    releases, tag, word = await _releases(req), req.parts.get("tag"), req.parts.get("release")
    named = (each for each in releases if str(each.id) == word or (each.tag == tag and not each.draft))
    if found := latest_of(releases) if word == "latest" and req.reads else next(named, None):
        return found
    raise problem("content-absent", "Not Found")


async def _asset(req: ApiRequest) -> tuple[Release, Asset]:
    for release in await _releases(req):
        for asset in release.assets:
            if str(asset.id) == req.parts["asset"]:
                return release, asset
    raise problem("content-absent", "Not Found")


def _file_name(given: str) -> str:
    """Replaces special characters with dots, as GitHub does. The result is safe in a URL and as the name of a local file."""
    if not 0 < len(name := re.sub(r"[^A-Za-z0-9_+@-]+", ".", given).strip(".")) <= NAME_LENGTH_MAX:
        raise problem("invalid-request", f"Invalid asset name: must have 1 to {NAME_LENGTH_MAX} letters, digits or symbols.")
    return name


async def _save(req: ApiRequest, old: Release, asked: _Fields) -> Release:
    """Creates or edits a release. Publishing may create the tag, so the request is validated before that step."""
    if asked.generate_release_notes or asked.discussion_category_name:
        raise problem("invalid-request", "Cannot generate notes or discussions: gitquorum has no pull requests or discussions.")
    req.service.metadata.check_level()
    _check_right(req, old, new := asked.applied(old, 1))
    check_release(new, await visible_releases(req))
    if not new.draft and (new.tag != old.tag or not old.published_ms):
        await _ensure_tag(req, new)
    return await _write(req, old, asked.applied)


async def _ensure_tag(req: ApiRequest, release: Release) -> None:
    async def build(ref: RefName, old: str) -> CallResult:
        if not (oid := old or await commit_of(req, release.target)):
            raise problem("invalid-request", f"Invalid target_commitish: there is no branch or commit {release.target}.")
        return CallResult(oid=oid)

    ref = _tag_ref(release)
    if req.service.outposts.of(req.register.repository):  # do not create the tag: an outpost may already have a different one
        for _ in range(TAG_POLLS):
            if ref in req.register.refs:
                return
            await asyncio.sleep(TAG_POLL_S)
            await req.read_repository()
        raise problem("conflict", f"The tag {release.tag} has not reached the home region. Push the tag, and try again.")
    await write_ref(req, ref, build)


def _tag_ref(release: Release) -> RefName:
    return check_writable_ref(f"refs/tags/{release.tag}")


def _check_right(req: ApiRequest, *releases: Release) -> None:
    """A client may change a release only if it could create the release's tag."""
    access, register = req.service.access, req.register
    creations = [RefUpdate(ref, ZERO_OID, register.object_format.empty_tree) for ref in set(map(_tag_ref, releases))]
    if not access.open:
        for ref, reason in protect.refused(access.snapshot, req.who, register.repository, register.head, creations)[0].items():
            raise problem("forbidden", f"The tag {ref.removeprefix('refs/tags/')} is {reason}.")


async def _write(req: ApiRequest, old: Release, change: Callable[[Release, int], Release], *, removes: bool = False) -> Release:
    _check_right(req, old)
    outcome, line = await req.service.metadata.write(await req.target(), changing(old, change, removes=removes), by=req.by)
    require_committed(req, outcome)
    return msgspec.json.decode(line, type=Release)


def _shown(req: ApiRequest, release: Release) -> Json:
    url, tag = f"{req.api_url}/releases/{release.id}", quote(f"refs/tags/{release.tag}")
    return {
        "url": url,
        "assets_url": f"{url}/assets",
        "upload_url": f"{url}/assets{{?name,label}}",
        "html_url": f"{req.web_url}/releases/tag/{quote(release.address)}",
        **{f"{form}_url": None if release.draft else f"{req.api_url}/{form}/{tag}" for form in ("tarball", "zipball")},
        "node_id": f"RE_{release.id}",
        "tag_name": release.tag,
        "target_commitish": release.target,
        **{name: getattr(release, name) for name in ("id", "name", "body", "draft", "prerelease")},
        "immutable": False,
        "created_at": timestamp(release.id // 1000),
        "updated_at": timestamp(release.updated_ms // 1000),
        "published_at": None if release.draft else timestamp(release.published_ms // 1000),
        "author": user_of(req, release.author),
        "assets": [_shown_asset(req, release, asset) for asset in release.assets],
    }


def _shown_asset(req: ApiRequest, release: Release, asset: Asset) -> Json:
    return {
        "url": f"{req.api_url}/releases/assets/{asset.id}",
        "browser_download_url": f"{req.web_url}/releases/download/{quote(release.address)}/{quote(asset.name)}",
        "node_id": f"RA_{asset.id}",
        **{name: getattr(asset, name) for name in ("id", "name", "label", "content_type")},
        "state": "uploaded",
        "size": asset.size_bytes,
        "digest": f"sha256:{asset.sha256}",
        "download_count": 0,
        **dict.fromkeys(("created_at", "updated_at"), timestamp(asset.id // 1000)),
        "uploader": user_of(req, asset.uploader),
    }
