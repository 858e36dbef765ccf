"""A pick makes a new change from an earlier one: it reverts that, or copies it to another branch.

Nothing is stored about a pick. Its pull request names the original in its description, and its
commits name the original's commits as git's own would. Whoever asks for it is the author of that
pull request and its only pusher, exactly as after ``git revert`` or ``git cherry-pick`` and a push.
"""

import re
import shlex
from typing import Literal, NamedTuple

from msgspec import Struct

from node.protocol.model.ids import Oid
from node.records.pulls.commits import Identity
from node.records.pulls.records import Pull, branch_ref
from node.records.pulls.suggestions import Applied

Kind = Literal["revert", "copy"]

KINDS: tuple[Kind, ...] = ("revert", "copy")
SHORT_ID_LENGTH = 7
BASE_LENGTH_MAX = 50
"""How much of the base's name a copy's topic has."""

_WORD = re.compile(r"[A-Za-z0-9]+")


class Original(NamedTuple):
    """A commit, or all that a pull request has landed."""

    commit: Oid
    start: str = ""
    """The base's tip before a rebase. Without it, the change is that from the first parent."""
    number: int = 0

    @classmethod
    def of(cls, merged: Pull) -> Original:
        assert merged.evidence is not None
        start = merged.base_oid if merged.evidence.method == "rebase" else ""
        return cls(merged.evidence.commit, start, merged.number)

    def topic(self, kind: Kind, base: str = "") -> str:
        """Returns the name of a pick's head. Without a base, that is how all such names begin."""
        name = f"{kind}-{self.number or self.commit[:SHORT_ID_LENGTH]}"
        place = "-".join(_WORD.findall(base[:BASE_LENGTH_MAX]))
        return f"{name}-to-{place}" if kind == "copy" and place else name

    def link(self, kind: Kind) -> str:
        """Returns the sentence by which a pick's description names the original."""
        name = f"#{self.number}" if self.number else self.commit
        return f"Reverts {name}." if kind == "revert" else f"Copies {name}."

    def kind_of(self, pull: Pull) -> Kind | None:
        """Returns what the description says that the pull request does with this original."""
        return next((kind for kind in KINDS if self.link(kind) in (pull.body or "")), None)


class Pick(Struct, frozen=True):
    kind: Kind
    start: str = ""
    """See ``Original.start``."""
    committer: Identity | None = None
    """Without one, the pick is only tried."""
    title: str = ""
    reason: str = ""
    """``title`` and ``reason`` make a revert's message. A copy keeps the original's messages."""


class Picked(Struct, frozen=True):
    """What a pick gives. It is possible unless it ``is_empty``, or has an obstacle."""

    subject: str = ""
    """That of the original's last commit."""
    is_empty: bool = False
    """Whether the pick would change no file."""
    obstacle: str = ""
    """Why git must do it in a clone."""
    is_contained: bool | None = None
    """Whether the branch has the original's commit. It is set only if the pick is impossible."""
    earlier: str = ""
    """A commit of the branch that says it is such a pick. It too is set only then."""
    applied: Applied | None = None

    @property
    def is_possible(self) -> bool:
        return not (self.is_empty or self.obstacle)


def commands(kind: Kind, original: Original, base: str, topic: str) -> str:
    """Returns the commands that begin the pick in any clone, even if that lacks the branch."""
    command = ["git", "revert"] if kind == "revert" else ["git", "cherry-pick", "-x"]
    if original.start:
        command.append(f"{original.start}..{original.commit}")
    else:
        command += ["-m", "1", original.commit]  # a merge needs the option, and others allow it
    lines = (
        ["git", "fetch", "origin", branch_ref(base), original.commit],
        ["git", "switch", "-c", topic, "FETCH_HEAD"],
        command,
    )
    return "\n".join(map(shlex.join, lines))
