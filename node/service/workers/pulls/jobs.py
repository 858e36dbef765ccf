"""The job with which a node asks a worker about a pull request's commits."""

from typing import ClassVar, Literal

from msgspec import Struct

from node.protocol.model.ids import Oid
from node.records.pulls.commits import CommitOptions, Comparison, Diff, Landing, Moved, Place
from node.records.pulls.owners.ownership import Outline, Ownership
from node.records.pulls.picks import Pick, Picked
from node.records.pulls.records import Anchor
from node.records.pulls.suggestions import Applied, Chosen, Lines, Suggestion
from node.service.workers.html.diffs.changes import Changes
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.jobs import LIMITS, Job, Result


class Step(Struct, frozen=True):
    """One commit of a pull request."""

    diff: Diff
    """From its first parent to itself."""
    author: str
    subject: str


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
    steps: tuple[Step, ...] = ()
    body: str = ""
    """A commit's message without its subject."""
    unchanged: tuple[str, ...] = ()
    """The keys of the files whose change is the same as in the job's ``since``."""
    forced: tuple[bool | None, ...] = ()
    """Whether each of the job's ``pushes`` has dropped commits, or ``None`` if that is unknown."""
    descendants: tuple[Oid, ...] = ()
    ownership: Ownership = Ownership()
    outline: Outline = Outline()
    suggestions: tuple[ShownSuggestion, ...] = ()
    quoted: str = ""
    applied: Applied | None = None
    templates: tuple[Template, ...] = ()
    picked: Picked | None = None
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
        "unchanged",
        "steps",
        "message",
        "forced",
        "descendants",
        "owners",
        "outline",
        "suggestions",
        "quote",
        "apply",
        "templates",
        "pick",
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
    pick: Pick | None = None
    since: Diff | None = None
    """``show`` leaves out what this reviewed diff already had."""
    choices: Choices = Choices()

    def too_large(self) -> PullResult:
        refusal = f"the change is too large for the server, whose limits are {LIMITS}"
        if self.pick:
            obstacle = refusal[0].upper() + refusal[1:]
            return PullResult(picked=Picked(obstacle=obstacle), cache_s=0)
        return PullResult(refusal=refusal, cache_s=0)
