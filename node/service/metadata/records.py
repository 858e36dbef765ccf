"""The stored records: statuses, releases and assets."""

from collections.abc import Container
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from node.protocol.model.ids import Digest
from node.records.access.protection.reporters import ReportedRights

State = Literal["error", "failure", "pending", "success"]


class Status(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    commit: str
    state: State
    context: str
    description: str | None
    target_url: str | None
    creator: str
    id: int = 0
    """A time in milliseconds, followed by the first byte of the commit's ID. IDs increase within a
    log, and order it."""
    created_ms: int = 0
    """The creation time, if it differs from the time in the ID. That time stays ahead once a fast
    clock has set it."""
    kept_from_ms: int = 0
    """The start of the retention period, if it differs from the creation time because the clocks
    disagreed."""
    rights: ReportedRights | None = None
    """The rights with which the status was reported. Old statuses have none."""

    @property
    def at_ms(self) -> int:
        return self.created_ms or self.id >> 8


class Origin(Struct, frozen=True):
    """What an import has copied.
    Later edits keep it, so that an update can tell which side has changed."""

    id: str
    version: str
    """Only the importing client interprets ``id`` and ``version``."""
    created_ms: int
    """The creation time at the source, or 0 if it is unknown."""


class Asset(Struct, frozen=True, omit_defaults=True):
    id: int
    """The time of the upload in milliseconds, increased if necessary to make it unique in the
    repository."""
    name: str
    label: str | None
    content_type: str
    sha256: Digest
    size_bytes: int
    uploader: str
    origin: Origin | None = None


class Release(Struct, frozen=True, omit_defaults=True):
    id: int
    """The creation time in milliseconds, increased if necessary to make it unique in the
    repository."""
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
    """The rank that selects the latest release. It is normally the time when the release was last
    marked as the latest, or 0 if the release must not become the latest automatically."""
    assets: tuple[Asset, ...] = ()
    deleted: bool = False
    origin: Origin | None = None

    @property
    def lacks_tag(self) -> bool:
        """Whether this is a published release that ``as_shown`` has made a draft.
        A stored draft has no time of publication."""
        return self.draft and bool(self.published_ms)

    def as_shown(self, refs: Container[str]) -> Release:
        """A published release counts as a draft while its tag is missing."""
        if self.draft or f"refs/tags/{self.tag}" in refs:
            return self
        return replace(self, draft=True)

    def as_stored(self) -> Release:
        return replace(self, draft=False) if self.lacks_tag else self

    @property
    def address(self) -> str:
        """The release's name in page URLs.
        A draft is named by its ID, because several drafts may have the same tag."""
        return f"untagged-{self.id}" if self.draft else self.tag


def created_ms_of(record: Release | Asset) -> int:
    return (record.origin and record.origin.created_ms) or record.id
