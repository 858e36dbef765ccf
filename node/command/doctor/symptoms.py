"""Recognizes what a node reports only as a sentence. ``doctor`` examines nodes of every release, so the patterns are fixed."""

import re
from enum import Enum


class Symptom(Enum):
    """Each value is a pattern for the beginning of a clause, so that the name of a repository or a node cannot match it."""

    DISK_FULL = r"disk full\b"
    DISK_FAILED = "disk failed: "
    PERMISSION_DENIED = "permission denied: "
    CERTIFICATE_OUT_OF_DATE = "certificate (has expired|is not yet valid)"
    RESTORING = "this node has rejoined, "
    PEER_IS_NO_MEMBER = "it is (new|rejoining)$"
    PEER_REFUSES_WHILE_REJOINING = r"\S+ refused a .*this node is rejoining"
    KEY_UNKNOWN = "this operator's secret was not made with a key that "
    UNREACHABLE = r"unreachable( \(|$)|it cannot reach |\S+ cannot reach it$"

    def shown_by(self, sentence: str | None) -> bool:
        """Ignores the case of the first letter, which a problem document capitalizes."""
        return bool(sentence and re.search(f"(^|: | \\()({self.value})", sentence[0].lower() + sentence[1:]))
