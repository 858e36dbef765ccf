"""What a node asks of a process that makes pages, and what it gets back. Both travel as MessagePack behind their length."""

import re

import msgspec

HEAD_BYTES = 4
HTML_BYTES_MAX = 8 * 1024**2
"""The blame of a long file with many commits is the largest page."""

GIT_S = 4.5
"""For all of a page. The node ends the process half a second later."""

BEYOND_GIT = re.compile(r"Timestamp (too large|before)|path too long|working-tree-encoding|memory")
"""Git's words for content that it stores and cannot show. Whoever may push can cause them, and the copy is sound."""

IMAGES = {
    ".png": "image/png",
    ".jpg": "image/jpeg",
    ".jpeg": "image/jpeg",
    ".gif": "image/gif",
    ".webp": "image/webp",
    ".avif": "image/avif",
    ".ico": "image/x-icon",
    ".svg": "image/svg+xml",
}


class Job(msgspec.Struct, frozen=True):
    """Everything that a page depends on, so it is also the key under which the page is kept."""

    kind: str
    folder: str
    repository: str
    copy: tuple[int, ...]
    """``Folder.copy``."""
    rev: str
    oid: str
    """What ``rev`` stands for, perhaps abbreviated. Empty: nothing."""
    path: str = ""
    version: int = 0
    """Only of pages that read refs."""
    page: int = 1
    query: str = ""
    names_only: bool = False
    regex: bool = False
    ignore_case: bool = True
    lines: int = 0
    """The most matches that a search returns."""
    source: bool = False
    """Show the source of a document or an SVG image."""
    base: str = ""
    base_oid: str = ""
    ignore_spaces: bool = False
    file: int = 0
    """Only this file of a diff, counted from 1."""
    root: str = ""
    """The path of ``public_url``."""
    request: bytes = b""
    """An encoded ``github.calls.Call``."""


class Made(msgspec.Struct):
    """The middle of a page."""

    title: str = ""
    html: bytes = b""
    status: int = 200
    commit: str = ""
    """The whole id of the commit that is shown."""
    oid: str = ""
    """Of what is to be downloaded."""
    large_file: str = ""
    """What that points to, if it is a pointer of Git LFS."""
    charset: str = ""
    """Of a raw file. Empty if it is binary."""
    has_blame: bool = False
    is_file: bool = False
    facts: str = ""
    """Of a file: lines and size."""
    hurried: bool = False
    """Something was left out for lack of time, so the page is kept only for a minute."""
    unfinished: bool = False
    """The next request continues the work, so the page is not cached."""
    unreadable: str = ""
    """Why git could not read the repository."""
    fault: str = ""
    """The traceback of a bug."""
    problem: str = ""
    """For REST, like the fields below: the kind of refusal. ``title`` has the reason."""
    compressed: bool = False
    """Whether ``html`` is gzipped."""
    total: int | None = 0
    """The items on all pages. ``None``: more follow, and they were not counted."""
    pack: bytes = b""
    """The objects to push."""


def framed(message: Job | Made) -> bytes:
    encoded = msgspec.msgpack.encode(message)
    return len(encoded).to_bytes(HEAD_BYTES) + encoded
