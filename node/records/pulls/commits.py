"""What pull requests need to know about commits. Git finds that out in a worker process.

Every answer depends only on the IDs in its question, so it can be cached for good.
"""

from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct

from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.pulls.owners.ownership import Ownership
from node.records.pulls.records import Anchor, Method, Side, Size
from node.records.pulls.suggestions import Applied, Chosen

REBASED_MAX = 100
"""How many commits the method ``rebase`` replays."""


class Diff(Struct, frozen=True):
    """The diff from ``fork`` to ``head``, which a reviewer has seen."""

    fork: str
    head: Oid


class Comparison(Struct, frozen=True):
    forks: tuple[Oid, ...]
    """The merge bases. The pull request shows the diff from the first."""
    size: Size


class Assessment(Struct, frozen=True):
    """What a merge of a head into a base would give."""

    forks: tuple[Oid, ...]
    tree: str = ""
    """The merged tree. It is empty if there is none, and ``obstacle`` then says why."""
    obstacle: str = ""
    equal: tuple[Diff, ...] = ()
    """The given diffs that yield exactly ``tree`` if they are applied to the base."""
    displaced: tuple[Diff, ...] = ()
    """Those of ``equal`` that do not list every path that the merge changes."""
    outgrown: tuple[Diff, ...] = ()
    """Those of ``equal`` whose reviewers could not read all that is in the commits that land. Those
    are the head's commits, unless ``CommitOptions`` ask for others."""
    gone: tuple[Diff, ...] = ()
    """The given diffs whose commits garbage collection has removed."""
    can_fast_forward: bool = False
    """Whether the method ``rebase`` moves the base to the head itself."""
    ownership: Ownership = Ownership()
    """Who owns the paths in which ``tree`` differs from the base."""
    undone: Ownership = Ownership()
    """Who owns the other paths that the commits change. The commits are those of ``outgrown``."""


class Identity(Struct, frozen=True):
    """Whom a commit credits."""

    name: str
    email: str


class CommitOptions(Struct, frozen=True):
    """How to make the commits that land."""

    method: Method
    committer: Identity
    author: Identity
    """The author of a squashed commit, unless all of its commits have the same one."""
    title: str
    message: str | None
    is_candidate: bool = False
    """Whether CI must build the result, so that its message may not tell CI to skip it."""


class Landing(Struct, frozen=True):
    """New commits whose last tree is the assessment's. There are none if ``commit`` is empty."""

    assessment: Assessment
    size: Size = Size()
    commit: str = ""
    pack: bytes = b""
    obstacle: str = ""
    """Why this method cannot give that tree."""


class Place(Struct, frozen=True):
    """Where a reviewer wants a comment: at a line of one side, at a position in the diff, or else
    on the whole file."""

    path: str
    side: Side = "RIGHT"
    line: int | None = None
    start_line: int | None = None
    position: int | None = None

    @property
    def is_whole_file(self) -> bool:
        return self.line is None and self.position is None


class Moved(Struct, frozen=True):
    """Where an anchor's lines are now."""

    line: int
    start_line: int | None
    position: int | None


class Commits(Protocol):
    """Answers about one repository. Methods raise ``EditRefused`` if a commit does not exist."""

    async def compare(self, register: Register, base: Oid, head: Oid) -> Comparison: ...

    async def fork(self, register: Register, base: Oid, head: Oid) -> str:
        """Returns the first of ``Comparison.forks``, or an empty string."""

    async def assess(
        self, register: Register, base: Oid, head: Oid, diffs: Sequence[Diff]
    ) -> Assessment: ...

    async def land(
        self,
        register: Register,
        base: Oid,
        head: Oid,
        diffs: Sequence[Diff],
        options: CommitOptions,
    ) -> Landing: ...

    async def apply(
        self,
        register: Register,
        base: Oid,
        head: Oid,
        chosen: Sequence[Chosen],
        options: CommitOptions,
    ) -> Applied:
        """Commits the suggestions onto ``head``. Raises ``EditRefused`` if their lines have
        changed."""

    async def owners(self, register: Register, base: Oid, head: Oid) -> Ownership:
        """Finds the owners of the paths in the diff, which exists even if the merge conflicts."""

    async def anchor(
        self, register: Register, diff: Diff, places: Sequence[Place]
    ) -> Sequence[Anchor]: ...

    async def follow(
        self, register: Register, base: Oid, head: Oid, anchors: Sequence[Anchor]
    ) -> Sequence[Moved | None]:
        """Returns ``None`` for an anchor that is outdated, because its lines have changed."""

    async def descendants(
        self, register: Register, commit: Oid, tips: Sequence[Oid]
    ) -> Sequence[Oid]:
        """Returns the commit's nearest descendants in the history of the tips, parents first.
        The tips that descend from it are always included."""
