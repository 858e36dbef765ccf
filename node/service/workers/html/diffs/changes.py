"""A diff as a worker hands it over: coloured, but not yet arranged for a viewer."""

from typing import Literal

from msgspec import Struct

from node.service.workers.html.rows import Sign


class Line(Struct, frozen=True, array_like=True, gc=False):
    """A row whose text is HTML. The other fields are explained in ``rows.Row``."""

    sign: Sign
    old: int
    new: int
    html: str
    hidden: int = 0
    is_moved: bool = False
    moved_with: tuple[int, int] | None = None
    """For the first line of a moved block, the file's number and the line at its other end."""


class Picture(Struct, frozen=True):
    """One version of an image."""

    side: Literal["Before", "After"]
    commit: str
    path: str
    size_bytes: int


class ShownFile(Struct, frozen=True):
    """Most fields are those of ``reading.File``."""

    number: int
    old_path: str
    path: str
    old_mode: str
    mode: str
    old_oid: str
    oid: str
    added: int
    removed: int
    binary: bool
    remark: str
    encoding: str
    folded: bool
    excess: str
    is_deferred: bool
    length: int
    is_pointer: bool
    """Whether the lines only name the content, as for a submodule or a large file in LFS."""
    takes_comments: bool
    key: str
    """What marks the file as viewed. It is empty if the file cannot be marked."""
    lines: list[Line]
    pictures: list[Picture]


class Changes(Struct, frozen=True):
    file_count: int
    added: int
    removed: int
    shown: list[ShownFile]
    """One page of the list of files, or the only file that was asked for."""
    page: int
    has_next_page: bool
    hurried: bool
    """Whether some files are not highlighted, because the time ran out."""
    has_left: bool = True
    """Whether the old side is a commit, so that its lines can take comments."""
    obstacle: str = ""
    """Why this is the whole diff, although only the changes since a review were asked for."""
    conflicts: tuple[str, ...] = ()
    """The files that show all of their changes, because the reviewed ones no longer apply."""
