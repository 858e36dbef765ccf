"""The job with which a node has a worker read or change files for the web UI's editor."""

from typing import ClassVar, Literal

from msgspec import Struct

from node.records.pulls.commits import Identity
from node.records.pulls.suggestions import Applied
from node.service.workers.jobs import LIMITS, Job, Result

TEXT_BYTES_MAX = 1024**2
"""A larger file is not edited as text."""
FILES_BYTES_MAX = 25 * 1000**2
"""The limit on the files of one upload that Git LFS does not store."""
ATTRIBUTES = ".gitattributes"
GONE = (
    "the commit on which you began is gone: open this page in a new tab, and copy your text there"
)


class Save(Struct, frozen=True, tag=True):
    """Writes the job's file under this path. Without such a file, it creates one."""

    path: str
    text: str | None
    """What the text field has. ``None`` leaves the content alone."""
    restores: bool = False
    """Whether to write the file even if it has been deleted meanwhile."""


class Delete(Struct, frozen=True, tag=True):
    """Deletes the job's file."""


class NewFile(Struct, frozen=True):
    path: str
    content: bytes


class Add(Struct, frozen=True, tag=True):
    """Adds files, or replaces them."""

    files: tuple[NewFile, ...]


class Opened(Struct, frozen=True):
    """A file as the editor gets it."""

    text: str | None = None
    obstacle: str = ""
    """Why there is no text. It calls the file "it"."""
    facts: str = ""
    """The encoding and the line ends, unless they are UTF-8 and LF."""
    has_stand_ins: bool = False


class Preview(Struct, frozen=True):
    rows: str = ""
    """The diff as HTML."""
    left_out: int = 0
    """How many more rows it has."""
    prose: bytes = b""
    """The rendered document."""


class Conflict(Struct, frozen=True):
    """A change that does not fit the newer commit."""

    reason: str
    advice: str
    path: str = ""
    """The name that the file with ``text`` has in that commit."""
    text: str | None = None
    """The typed text with the newer changes, and with markers where they collide."""
    is_deleted: bool = False
    """Whether the file is gone. The typed text then still applies to the commit that was seen."""


class EditResult(Result):
    """Each operation sets its own fields, or else ``refusal``."""

    opened: Opened | None = None
    """It is ``None`` if there is no such file."""
    preview: Preview = Preview()
    large: tuple[str, ...] = ()
    """The paths that belong in Git LFS."""
    lfs_urls: tuple[str, ...] = ()
    applied: Applied | None = None
    conflict: Conflict | None = None
    refusal: str = ""


class EditJob(Job[EditResult], frozen=True, kw_only=True):
    """``oid`` is the commit to read or to build on. It is empty in an empty repository."""

    result_type: ClassVar = EditResult
    operation: Literal["open", "preview", "large", "commit"]
    base_oid: str = ""
    """For ``commit``, the commit that the person has seen."""
    change: Save | Delete | Add | None = None
    """``large`` needs the content only of the attribute files."""
    author: Identity | None = None
    message: str = ""
    repository: str = ""
    root: str = ""
    """This and ``repository`` are for the links of a preview."""

    def too_large(self) -> EditResult:
        refusal = f"the change is too large for the server, whose limits are {LIMITS}: use git"
        return EditResult(refusal=refusal, cache_s=0)


def has_rules(path: str) -> bool:
    return path.rpartition("/")[2] == ATTRIBUTES
