"""Reads and edits the releases of a repository. ``release_formats.py`` stores them.

A published release whose tag is missing is read as a draft, as on GitHub. Nothing is written for
that, so the release returns with its tag.
"""

import asyncio
from collections.abc import Callable, Sequence
from itertools import count
from operator import attrgetter

from msgspec import structs

from node.common.ports.errors import EditRefused
from node.protocol.features import Feature
from node.protocol.model.ids import Digest
from node.protocol.model.metadata_refs import RELEASES_REF
from node.protocol.model.register import Register
from node.protocol.model.times import AGREE_MS
from node.service.metadata.commits import LOOP_BYTES_MAX, MetadataCommit
from node.service.metadata.edits import Applied, Attempt, Edit, NewTag
from node.service.metadata.latest import latest_of
from node.service.metadata.records import Asset, Release
from node.service.metadata.release_formats import (
    encoded,
    releases_in,
    removed_assets_in,
    with_removed_assets,
    written,
)
from node.service.metadata.store import MetadataStore

__all__ = [
    "Asset",
    "Change",
    "Release",
    "changing",
    "check_release",
    "latest_of",
    "read_releases",
    "unreleased_files",
    "with_ids",
    "withholding",
]

TEXT_BYTES_MAX = 16 * 1024**2
ASSETS_MAX = 1000
REMOVED_ASSETS_MAX = 5000
"""How many assets that were removed from drafts a repository remembers while it has their files."""
UNSTORED_ASSETS_MAX = 200
"""How many it remembers without their files, which may still be on their way."""

Change = Callable[[Release, Sequence[Release], int], Release]
"""Takes the release, all releases, and a time in milliseconds that is no ID yet.
Returns the changed release."""


async def read_releases(store: MetadataStore, register: Register) -> list[Release]:
    """Returns all releases as shown: drafts first, and then the most recently published."""
    stored = releases_in(await _decoded_tip(store, register))
    shown = (each.as_shown(register.refs) for each in stored)
    return sorted(shown, key=attrgetter("draft", "published_ms", "id"), reverse=True)


async def unreleased_files(store: MetadataStore, register: Register) -> set[Digest]:
    """Returns the files that drafts have, or have had."""
    tip = await _decoded_tip(store, register)
    drafts = (each for each in releases_in(tip) if each.as_shown(register.refs).draft)
    return {asset.sha256 for each in drafts for asset in each.assets}.union(removed_assets_in(tip))


async def _decoded_tip(store: MetadataStore, register: Register) -> MetadataCommit | None:
    tip = (await store.loader.tips(register, [RELEASES_REF]))[RELEASES_REF]
    if tip and tip.decoded is None and tip.size_bytes > LOOP_BYTES_MAX:
        await asyncio.to_thread(releases_in, tip)
    return tip


def check_release(release: Release, releases: Sequence[Release]) -> None:
    """Raises ``EditRefused`` if ``release`` is invalid or conflicts with ``releases``, ignoring any
    entry with the same ID."""
    if not release.draft and any(
        each.tag == release.tag and each.id != release.id and not each.draft for each in releases
    ):
        raise EditRefused(
            f"a release for the tag {release.tag} already exists", _duplicate("Release", "tag_name")
        )
    if len({asset.name for asset in release.assets}) < len(release.assets):
        raise EditRefused(
            "the release already has an asset with this name", _duplicate("ReleaseAsset", "name")
        )
    if len(release.assets) > ASSETS_MAX:
        raise EditRefused(f"a release may have at most {ASSETS_MAX:,} assets")


def changing(
    start: Release,
    change: Change,
    level: int,
    *,
    tag: NewTag | None = None,
    uploaded: Sequence[Asset] = (),
) -> Edit[Release]:
    """Returns an edit that changes the given release, or creates it if its ID is 0. If the edit
    adds assets whose files have been ``uploaded``, no quota applies: the caller has checked it
    before the upload, and the files already count. ``change`` gets the releases as stored."""
    start = start.as_stored()

    def apply(tip: MetadataCommit | None, attempt: Attempt) -> Applied[Release]:
        if not attempt.register.refs:  # the first push may still choose the object format
            raise EditRefused("the repository is empty; push a commit first")
        releases = releases_in(tip)
        now_ms = _unused_ms(releases, attempt.now.best_ms)
        old = next((it for it in releases if it.id == start.id), None)
        # The caller's checks assumed these.
        if start.id and (old is None or (old.tag, old.draft) != (start.tag, start.draft)):
            raise EditRefused("another request has changed or deleted the release; try again")
        new = structs.replace(
            change(old or structs.replace(start, id=now_ms), releases, now_ms), updated_ms=now_ms
        )
        # Both releases would otherwise return with the tag.
        rival = _rival_without_tag(new, releases, attempt.register)
        if rival:
            draft = structs.replace(rival, draft=True, published_ms=0)
            tip = written(attempt.builder, tip, rival, draft)
            releases = releases_in(tip)
        check_release(new, releases)
        if any(each.sha256 not in attempt.register.files for each in uploaded):
            raise EditRefused("the asset's file is no longer in the repository; upload it again")
        shrinks = old is not None and _is_smaller(new, old)
        tip = written(attempt.builder, tip, old, new)
        if Feature.REMOVED_ASSETS.allowed_at(level):
            tip = _noting_removed_assets(attempt, tip, old or new, new)
        releases = releases_in(tip)
        if (
            not shrinks
            and tip.size_bytes > TEXT_BYTES_MAX
            and len(encoded(releases)) > TEXT_BYTES_MAX
        ):
            raise EditRefused(
                f"the releases exceed the limit of {TEXT_BYTES_MAX >> 20} MiB of text; "
                "delete old releases"
            )
        return Applied(tip, new, exempt=shrinks or bool(uploaded))

    return Edit(RELEASES_REF, apply, tag)


def withholding(*new: Digest) -> Edit[None]:
    """Returns the edit that must precede storing the files of an unpublished release's assets. The
    files are then private before the release lists them, and also if it never does."""

    def apply(tip: MetadataCommit | None, attempt: Attempt) -> Applied[None]:
        # A repetition of the request may have published them meanwhile.
        listed = {asset.sha256 for each in releases_in(tip) for asset in each.assets}
        unlisted = [each for each in new if each not in listed]
        checksums = _remembered(attempt.register, removed_assets_in(tip), unlisted)
        return Applied(with_removed_assets(attempt.builder, tip, checksums), None, exempt=True)

    return Edit(RELEASES_REF, apply)


def with_ids(assets: Sequence[Asset], releases: Sequence[Release], now_ms: int) -> list[Asset]:
    """Gives new assets the first IDs from ``now_ms`` on that no other asset has."""
    used = {asset.id for each in releases for asset in each.assets if asset.id >= now_ms}
    unused = (number for number in count(now_ms) if number not in used)
    return [structs.replace(asset, id=next(unused)) for asset in assets]


def _rival_without_tag(
    new: Release, releases: Sequence[Release], register: Register
) -> Release | None:
    """Returns another published release of the new one's tag, if that tag is missing."""
    if new.draft:
        return None
    rivals = (each for each in releases if each.tag == new.tag and each.id != new.id)
    return next((each for each in rivals if each.as_shown(register.refs).lacks_tag), None)


def _noting_removed_assets(
    attempt: Attempt, tip: MetadataCommit, old: Release, new: Release
) -> MetadataCommit:
    """The file of a removed asset stays until a garbage collection, and must stay private.
    A file that the release lists needs no note."""
    register = attempt.register
    kept = set[Digest]() if new.deleted else {each.sha256 for each in new.assets}
    was_draft = old.as_shown(register.refs).draft
    removed = {each.sha256 for each in old.assets if was_draft} - kept
    noted = removed_assets_in(tip)
    if not removed and kept.isdisjoint(noted):
        return tip
    earlier = [each for each in noted if each not in kept]
    checksums = _remembered(register, earlier, sorted(removed))
    return with_removed_assets(attempt.builder, tip, checksums)


def _remembered(
    register: Register, earlier: Sequence[Digest], new: Sequence[Digest]
) -> list[Digest]:
    """Appends the new checksums, and drops the oldest beyond the limits."""
    unstored = [each for each in earlier if each not in register.files]
    dropped = {*unstored[:-UNSTORED_ASSETS_MAX], *new}
    checksums = [each for each in earlier if each not in dropped]
    return [*checksums, *new][-REMOVED_ASSETS_MAX:]


def _unused_ms(releases: Sequence[Release], now_ms: int) -> int:
    """Returns the time, increased to follow the latest edit and to be no ID. An edit by a fast
    clock is not followed."""
    now_ms = max(
        [
            now_ms,
            *(
                each.updated_ms + 1
                for each in releases
                if now_ms <= each.updated_ms <= now_ms + AGREE_MS
            ),
        ]
    )
    used = {each.id for each in releases if each.id >= now_ms}
    used.update(
        asset.id
        for each in releases
        if each.assets and each.assets[-1].id >= now_ms
        for asset in each.assets
    )
    while now_ms in used:
        now_ms += 1
    return now_ms


def _is_smaller(new: Release, old: Release) -> bool:
    if new.deleted or len(new.assets) != len(old.assets):
        return new.deleted or len(new.assets) < len(old.assets)
    return len(encoded([new])) < len(encoded([old]))


def _duplicate(resource: str, field: str) -> dict[str, str]:
    return {"resource": resource, "code": "already_exists", "field": field}
