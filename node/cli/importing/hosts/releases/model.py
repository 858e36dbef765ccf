"""A source's releases, in the same form for every host."""

from dataclasses import dataclass, field
from datetime import datetime
from hashlib import sha256

import msgspec


@dataclass(frozen=True, slots=True)
class Text:
    """The part of a release that can be edited on both sides.
    The fields have the names of GitHub's API."""

    tag_name: str
    name: str
    body: str
    draft: bool
    prerelease: bool


@dataclass(frozen=True, slots=True)
class File:
    name: str
    url: str
    version: str
    """It changes whenever the content does. It is empty if only a download can tell."""
    size_bytes: int | None = None
    sha256: str | None = None
    label: str = ""
    content_type: str = ""
    author: str | None = None
    created_ms: int | None = None
    restricted: bool = False
    """Whether the source shows the file to fewer people than the code."""


@dataclass(frozen=True, slots=True)
class Release:
    id: str
    text: Text
    files: tuple[File, ...] = ()
    links: tuple[tuple[str, str], ...] = ()
    """The names and URLs of assets that are not files of this repository.
    They are never fetched."""
    target: str | None = None
    author: str | None = None
    created_ms: int | None = None
    published_ms: int | None = None
    latest: bool = False

    @property
    def version(self) -> str:
        """Identifies this state.
        The first part covers only the text, so it also shows whether a copy has been edited."""
        rest = fingerprint(self.id, self.target, self.author, self.created_ms, self.published_ms)
        latest = "latest" if self.latest else ""
        return f"{fingerprint(self.text)}:{rest}:{latest}"


@dataclass(slots=True)
class Releases:
    all: list[Release] = field(default_factory=list)
    """The oldest release comes first."""
    listed: bool = True
    """Whether the source has listed its releases.
    Otherwise, the absence of a release means nothing."""
    truncated: bool = False
    """Whether the source has older releases that it refuses to list."""
    restricted: bool = False
    """Whether the source shows the releases or their files to fewer people than the code."""
    notes: list[str] = field(default_factory=list)
    left_behind: dict[str, int] = field(default_factory=dict)

    def leave(self, kind: str, note: str, count: int = 1) -> None:
        self.notes.append(note)
        self.left_behind[kind] = self.left_behind.get(kind, 0) + count


def fingerprint(*values: object) -> str:
    return sha256(msgspec.json.encode(values)).hexdigest()[:24]


def ms_of(time: datetime | None) -> int | None:
    """Gitea shows a missing time as the year 1 or as 1970."""
    return int(time.timestamp() * 1000) if time and 1970 < time.year < 9999 else None
