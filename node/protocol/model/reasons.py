"""The reasons that programs act on, and the sentence that stands for each in messages and in the journal.

No release sends or stores a code beside the sentence, so ``Reason.of`` recovers the code, and only here is the text compared.
Released nodes and commands compare it too, so a sentence must never change. A reason that only people read is a plain string.
"""

import re
from enum import Enum


class Reason(Enum):
    """Each value is a template, in which ``{}`` is a name without spaces, and ``{note}`` is any further explanation."""

    # Why a request, or one of its refs, was refused.
    NO_VOTER = "this node is no voter of the repository; a voter can take the write"
    SUPERSEDED = "this node has not caught up with the repository's last handover"
    REPOSITORY_ABSENT = "repository does not exist{note}"
    REPOSITORY_EXISTS = "{} exists"
    GC_BEGAN = "a sweep of the repository has begun meanwhile: try again"
    RELABELED = "the repository was renamed, deleted or undeleted meanwhile: try again"
    REF_ABSENT = "reference does not exist"
    REF_EXISTS = "reference already exists, fetch first (it is at {})"
    REF_MOVED = "fetch first{note}"
    HEAD_MOVED = "it has just become the default branch: push again"
    OBJECTS_MISSING = "missing necessary objects"
    UNRESTORED = "this node has rejoined, and has not restored the repository yet; try again, or ask another node"
    PARTLY_CHECKED = "{} has been checked only for repositories up to {}; repeat the request at once to check the others"

    # Why a node with a new journal rejoins instead of founding a cluster (I3). An added node rejoins to get its incarnation.
    ADDED = "it has been added to the cluster"
    EMPTIED = "its data directory is empty, but it was a member of cluster {}"
    RESET = "it was reset, or no longer knows which cluster it belongs to"

    # Why an outpost is not reconciled, or a webhook is not delivered.
    HOME_UNREACHABLE = "home is not reachable"
    VOTERS_UNREACHABLE = "none of its voters answers"
    SECRET_UNREADABLE = "hook.key cannot decrypt the hook's secret: restore the old hook.key, or set the secret again"

    def sentence(self, *names: object, note: str = "") -> str:
        return self.value.format(*names, note=note)

    @staticmethod
    def of(sentence: str) -> "Reason | None":
        """Returns the reason for which the whole sentence stands. A sentence that only quotes another has no reason."""
        found = _SENTENCES.fullmatch(sentence)
        return Reason[found.lastgroup] if found and found.lastgroup else None


_SENTENCES = re.compile(
    "|".join(f"(?P<{each.name}>{re.escape(each.value)})" for each in Reason)
    .replace(r"\{\}", r"\S+")
    .replace(r"\{note\}", ".*"),
    re.DOTALL,
)
