"""Reads the facts that released formats hold only inside a sentence.

Nodes of earlier releases write and read these words, so the patterns are fixed. Callers get
typed values. A new fact gets a field or a ``Reason``, and no pattern here.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from node.protocol.model.reasons import Reason, from_code


class Symptom(Enum):
    """Each value is a pattern for the beginning of a clause, so that the name of a repository or a
    node cannot match it."""

    DISK_FULL = r"disk full\b"
    DISK_FAILED = "disk failed: "
    PERMISSION_DENIED = "permission denied: "
    RESTORING = "this node has rejoined, "
    PEER_IS_NO_MEMBER = "it is (new|rejoining)$"
    PEER_REFUSES_WHILE_REJOINING = r"\S+ refused a .*this node is rejoining"
    KEY_UNKNOWN = "this operator's secret was not made with a key that "
    UNREACHABLE = r"unreachable( \(|$)|it cannot reach |\S+ cannot reach it$"

    def shown_by(self, sentence: str | None, code: str | None = None) -> bool:
        """Decides by the code if the node has sent one, and otherwise by the sentence."""
        if code:
            return _SYMPTOMS.get(from_code(code)) is self
        if not sentence:
            return False
        text = sentence[0].lower() + sentence[1:]  # a problem document capitalizes it
        return bool(re.search(rf"(^|: | \()({self.value})", text))


_SYMPTOMS: Mapping[Reason | None, Symptom] = {
    Reason.DISK_FULL: Symptom.DISK_FULL,
    Reason.DISK_FAILED: Symptom.DISK_FAILED,
    Reason.PERMISSION_DENIED: Symptom.PERMISSION_DENIED,
    Reason.RESTORING: Symptom.RESTORING,
    Reason.NO_MEMBER: Symptom.PEER_IS_NO_MEMBER,
    Reason.REJOINING: Symptom.PEER_REFUSES_WHILE_REJOINING,
    Reason.KEY_UNKNOWN: Symptom.KEY_UNKNOWN,
    Reason.UNREACHABLE: Symptom.UNREACHABLE,
}

_TORN = "its file is damaged and was not made whole: "


@dataclass(frozen=True, slots=True)
class RejoinFlag:
    """The two facts in the journal's column ``life.reason``."""

    reason: str
    torn: bool
    """Whether a rebuild of the database has begun and not finished."""

    @classmethod
    def decode(cls, stored: str) -> "RejoinFlag":
        return cls(stored.removeprefix(_TORN), torn=stored.startswith(_TORN))

    def encode(self) -> str:
        return _TORN + self.reason if self.torn else self.reason
