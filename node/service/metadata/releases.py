"""Releases as lines of a log. Each line holds a whole release, and replaces the earlier lines with the same ID."""

import asyncio
from collections.abc import Callable, Iterable, Sequence

import msgspec
from msgspec import Struct, structs

from node.ports.errors import EditRefused
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.protocol.model.metadata_refs import RELEASES_REF
from node.protocol.model.register import Register
from node.service.metadata.chains import LogKind
from node.service.metadata.store import LOOP_BYTES_MAX, Edit, MetadataStore

LOG_BYTES_MAX = 16 * 1024**2
ASSETS_MAX = 1000


class Asset(Struct, frozen=True):
    id: int
    """The time of the upload in milliseconds, increased if necessary to make it unique in the repository."""
    name: str
    label: str | None
    content_type: str
    sha256: Digest
    size_bytes: int
    uploader: str


class Release(Struct, frozen=True, omit_defaults=True):
    id: int
    """The creation time in milliseconds, increased if necessary to make it unique in the repository."""
    tag: str
    target: str
    """The branch or commit to tag if the release's tag does not exist yet."""
    author: str
    name: str | None = None
    body: str | None = None
    draft: bool = False
    prerelease: bool = False
    published_ms: int = 0
    updated_ms: int = 0
    latest_ms: int = 0
    """When the release was last marked as the latest release, or 0 if it must not become the latest automatically."""
    assets: tuple[Asset, ...] = ()
    deleted: bool = False

    @property
    def address(self) -> str:
        """The release's name in page URLs. A draft is named by its ID, because several drafts may have the same tag."""
        return f"untagged-{self.id}" if self.draft else self.tag


_DECODER = msgspec.json.Decoder(Release)


async def read_releases(store: MetadataStore, register: Register) -> list[Release]:
    """Returns all releases: drafts first, and then the most recently published."""
    text = (await store.read(register, [RELEASES_REF]))[RELEASES_REF]
    found = _current(text) if len(text) <= LOOP_BYTES_MAX else await asyncio.to_thread(_current, text)
    return sorted(found, key=lambda release: (release.draft, release.published_ms, release.id), reverse=True)


def latest_of(releases: Iterable[Release]) -> Release | None:
    full = (release for release in releases if not (release.draft or release.prerelease))
    return max(full, key=lambda release: (release.latest_ms, release.published_ms), default=None)


def check_release(release: Release, releases: Sequence[Release]) -> None:
    """Raises ``EditRefused`` if ``release`` is invalid or conflicts with ``releases``, ignoring any entry with the same ID."""
    if not release.draft and any(each.tag == release.tag and each.id != release.id and not each.draft for each in releases):
        raise EditRefused(f"a release for the tag {release.tag} already exists", _duplicate("Release", "tag_name"))
    if len({asset.name for asset in release.assets}) < len(release.assets):
        raise EditRefused("the release already has an asset with this name", _duplicate("ReleaseAsset", "name"))
    if len(release.assets) > ASSETS_MAX:
        raise EditRefused(f"a release may have at most {ASSETS_MAX:,} assets")


def changing(start: Release, change: Callable[[Release, int], Release], *, removes: bool = False) -> Edit:
    """Returns an edit that changes the given release, or creates it if its ID is 0. The ``change`` callback receives the
    current release and a timestamp in milliseconds. The timestamp is greater than every ID in use."""

    def line(text: bytes, register: Register, now_ms: int) -> bytes:
        if not register.refs:  # the first push may still choose the object format
            raise EditRefused("the repository is empty; push a commit first")
        releases = _current(text)
        now_ms = max(now_ms, max((each.updated_ms for each in releases), default=0) + 1)
        old = next((each for each in releases if each.id == start.id), None) if start.id else structs.replace(start, id=now_ms)
        if old is None or (old.tag, old.draft) != (start.tag, start.draft):  # the caller's checks assumed these values
            raise EditRefused("another request has changed or deleted the release; try again")
        new = structs.replace(change(old, now_ms), updated_ms=now_ms)
        check_release(new, releases)
        if any(asset.sha256 not in register.files for asset in set(new.assets) - set(old.assets)):
            raise EditRefused("the asset's file is no longer in the repository; upload it again")
        if not removes and len(text) > LOG_BYTES_MAX // 2 and len(_encoded([*releases, new])) > LOG_BYTES_MAX:
            raise EditRefused(f"the releases exceed the limit of {LOG_BYTES_MAX >> 20} MiB of text; delete old releases")
        return _encoded([new])

    return Edit(RELEASES_REF, _KIND, line, removes)


def _duplicate(resource: str, field: str) -> dict[str, str]:
    return {"resource": resource, "code": "already_exists", "field": field}


def _current(text: bytes) -> list[Release]:
    return [release for release in {each.id: each for each in _DECODER.decode_lines(text)}.values() if not release.deleted]


def _files_in(lines: bytes) -> Iterable[LargeFile]:
    return (LargeFile(asset.sha256, asset.size_bytes) for release in _current(lines) for asset in release.assets)


_encoded = msgspec.json.Encoder().encode_lines
_KIND = LogKind(lambda text, now_ms: _encoded(_current(text)), LOG_BYTES_MAX, _files_in)
