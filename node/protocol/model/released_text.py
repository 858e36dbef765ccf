"""Reads the facts that released formats hold only inside a sentence.

Journals store these words, so the patterns are fixed. Callers get typed values. A new fact gets a
field or a ``Reason``, and no pattern here.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from node.protocol.model.reasons import Reason, from_code

_DISK_FAULTS: Mapping[Reason, str] = {
    Reason.DISK_FULL: r"disk full\b",
    Reason.DISK_FAILED: "disk failed: ",
    Reason.PERMISSION_DENIED: "permission denied: ",
}


def shows_disk_fault(fault: Reason, problem: str | None, code: str | None) -> bool:
    """Whether a node's problem is this fault. A problem has no code if it quotes why a replica was
    set aside, or why the node rejoins, because the journal stores only those sentences."""
    if code:
        return from_code(code) is fault
    if not problem:
        return False
    text = problem[0].lower() + problem[1:]  # a problem document capitalizes it
    # Only the beginning of a clause counts, so that the name of a repository cannot match.
    return bool(re.search(rf"(^|: | \(){_DISK_FAULTS[fault]}", text))


_TORN = "its file is damaged and was not made whole: "


@dataclass(frozen=True, slots=True)
class RejoinFlag:
    """The two facts in the journal's column ``life.reason``."""

    reason: str
    torn: bool
    """Whether a rebuild of the database has begun and not finished."""

    @classmethod
    def decode(cls, stored: str) -> RejoinFlag:
        return cls(stored.removeprefix(_TORN), torn=stored.startswith(_TORN))

    def encode(self) -> str:
        return _TORN + self.reason if self.torn else self.reason
