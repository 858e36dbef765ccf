"""The job that a node sends to a page worker, and its result. Both are sent as length-prefixed MessagePack."""

import re

import msgspec

HEAD_BYTES = 4
HTML_BYTES_MAX = 8 * 1024**2
"""The blame of a long file with many commits is the largest page."""

GIT_S = 4.5
"""The time limit for a whole page. The node kills the process half a second later."""

BEYOND_GIT = re.compile(r"Timestamp (too large|before)|path too long|working-tree-encoding|memory")
"""Git's errors for content that it can store but not show. Anyone who may push can cause them, and they are not damage."""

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
    """Everything that a page depends on. It is therefore also the page's cache key."""

    kind: str
    folder: str
    repository: str
    copy: tuple[int, ...]
    """The value of ``Folder.copy``."""
    rev: str
    oid: str
    """The object id that ``rev`` resolves to, possibly abbreviated, or empty if there is none."""
    path: str = ""
    version: int = 0
    """The repository's version. It is set only for pages that read refs."""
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
    """The result of a job, usually the main content of a page."""

    title: str = ""
    html: bytes = b""
    status: int = 200
    commit: str = ""
    """The full id of the commit that is shown."""
    oid: str = ""
    """The id of the object to download."""
    large_file: str = ""
    """The large file that the object points to, if it is a Git LFS pointer."""
    charset: str = ""
    """The encoding of a raw file, or empty if it is binary."""
    has_blame: bool = False
    is_file: bool = False
    facts: str = ""
    """A file's line count and size."""
    hurried: bool = False
    """Whether something was left out for lack of time. The page is then cached only for a minute."""
    unfinished: bool = False
    """The next request continues the work, so the page is not cached."""
    unreadable: str = ""
    """Why git could not read the repository."""
    fault: str = ""
    """The traceback of a bug."""
    problem: str = ""
    """The kind of refusal; ``title`` has the reason. This field and those below are for REST."""
    compressed: bool = False
    """Whether ``html`` is gzipped."""
    total: int | None = 0
    """The number of items on all pages. ``None`` means that more follow, and they were not counted."""
    pack: bytes = b""
    """The objects to push."""


def framed(message: Job | Made) -> bytes:
    encoded = msgspec.msgpack.encode(message)
    return len(encoded).to_bytes(HEAD_BYTES) + encoded
