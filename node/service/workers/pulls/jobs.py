"""The job with which a node asks a worker about a pull request's commits."""

from typing import ClassVar, Literal

from msgspec import Struct

from node.protocol.model.ids import Oid
from node.records.pulls.commits import CommitOptions, Comparison, Diff, Landing, Moved, Place
from node.records.pulls.owners.ownership import Outline, Ownership
from node.records.pulls.records import Anchor
from node.records.pulls.suggestions import Applied, Chosen, Lines, Suggestion
from node.service.workers.jobs import LIMITS, Job, Result


class ShownFile(Struct, frozen=True):
    """A file of the diff that a reviewer reads. Most fields are those of ``html.diffs.File``."""

    number: int
    old_path: str
    path: str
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
    is_pointer: bool
    """Whether the rows only name the content, as for a submodule or a large file in LFS."""
    rows: list[str]
    """Each row as HTML."""
    left: list[int]
    right: list[int]
    """Each row's line in the merge base and in the head, or 0."""


class Changes(Struct, frozen=True):
    """The diff that a reviewer reads. Most fields are those of ``html.diffs.Diff``."""

    file_count: int
    added: int
    removed: int
    shown: list[ShownFile]
    rows: bool
    page: int
    has_next_page: bool
    obstacle: str = ""
    """Why this is the whole diff, although only the changes since a review were asked for."""
    conflicts: tuple[str, ...] = ()
    """The files that show all of their changes, because the reviewed ones no longer apply."""


class ShownSuggestion(Struct, frozen=True):
    rows: str = ""
    """Its diff as HTML."""
    obstacle: str = ""
    """Why it cannot be applied to its file, which this calls "it"."""


class Template(Struct, frozen=True):
    """A text with which a description may begin."""

    name: str
    body: str
    is_default: bool


class PullResult(Result):
    """Each operation sets one field, or else ``refusal``."""

    comparison: Comparison | None = None
    fork: str = ""
    landing: Landing | None = None
    anchors: tuple[Anchor, ...] = ()
    moved: tuple[Moved | None, ...] = ()
    changes: Changes | None = None
    forced: tuple[bool | None, ...] = ()
    """Whether each of the job's ``pushes`` has dropped commits, or ``None`` if that is unknown."""
    descendants: tuple[Oid, ...] = ()
    ownership: Ownership = Ownership()
    outline: Outline = Outline()
    suggestions: tuple[ShownSuggestion, ...] = ()
    quoted: str = ""
    applied: Applied | None = None
    templates: tuple[Template, ...] = ()
    refusal: str = ""


class PullJob(Job[PullResult], frozen=True, kw_only=True):
    """``oid`` is the head. For ``anchor`` and ``show``, ``base`` is the merge base."""

    result_type: ClassVar = PullResult
    operation: Literal[
        "compare",
        "fork",
        "merge",
        "anchor",
        "follow",
        "show",
        "forced",
        "descendants",
        "owners",
        "outline",
        "suggestions",
        "quote",
        "apply",
        "templates",
    ]
    base: str
    default_tip: str = ""
    """For ``merge`` and ``owners``, the tip of the default branch, if that branch exists."""
    diffs: tuple[Diff, ...] = ()
    options: CommitOptions | None = None
    """Without options, ``merge`` only assesses."""
    places: tuple[Place, ...] = ()
    anchors: tuple[Anchor, ...] = ()
    pushes: tuple[tuple[Oid, Oid], ...] = ()
    """The old and the new tip of each push that ``forced`` examines."""
    tips: tuple[Oid, ...] = ()
    """``descendants`` searches the history of these commits."""
    suggestions: tuple[Suggestion, ...] = ()
    quoted: Lines | None = None
    chosen: tuple[Chosen, ...] = ()
    """``apply`` commits these, as ``options`` say."""
    since: Diff | None = None
    """``show`` leaves out what this reviewed diff already had."""
    with_buttons: bool = False
    """Whether each line that can take a comment gets a button."""
    ignore_spaces: bool = False
    file: int = 0
    page: int = 1

    def too_large(self) -> PullResult:
        refusal = f"the change is too large for the server, whose limits are {LIMITS}"
        return PullResult(refusal=refusal, cache_s=0)
