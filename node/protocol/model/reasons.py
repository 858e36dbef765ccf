"""The reasons that programs act on. Each has a code, which travels beside a sentence for people, as
SQLSTATE does.

Inside a process, a ``Sentence`` carries its reason. Messages, records and REST answers have a field
for the code. Journals hold some sentences without one, and git's report of a push has no such
field. ``received`` recovers the reason from these sentences (see also ``released_text.py``), so
they must not change. A reason that only people read is a plain string.
"""

import re
from collections.abc import Mapping
from enum import Enum

from node.protocol.unset import UNSET, Unset


class Reason(Enum):
    """Each value is the code. A code never changes, and a later release may add codes."""

    # Why a request failed for now. Nothing was written, unless the outcome is unknown, and a repeat
    # may succeed.
    NO_QUORUM = "no-quorum"
    WAITED_TOO_LONG = "waited-too-long"
    OVERLOADED = "overloaded"
    DISK_FULL = "disk-full"
    RIGHTS_UNCONFIRMED = "rights-unconfirmed"
    TRANSFER_FAILED = "transfer-failed"

    # Why a request, or one of its refs, was refused.
    NO_VOTER = "no-voter"
    SUPERSEDED = "superseded"
    REPOSITORY_ABSENT = "repository-absent"
    REPOSITORY_EXISTS = "repository-exists"
    GC_BEGAN = "gc-began"
    RELABELED = "relabeled"
    SEARCH_OUTDATED = "search-outdated"
    LOCKS_CHANGED = "locks-changed"
    REF_ABSENT = "ref-absent"
    REF_EXISTS = "ref-exists"
    REF_MOVED = "ref-moved"
    HEAD_MOVED = "head-moved"
    OBJECTS_MISSING = "objects-missing"
    UNRESTORED = "unrestored"
    PARTLY_CHECKED = "partly-checked"

    # Why a node with a new journal rejoins instead of founding a cluster (I3). An added node
    # rejoins to get its incarnation.
    ADDED = "added"
    EMPTIED = "emptied"
    RESET = "reset"

    # Why an outpost is not reconciled, or a webhook is not delivered.
    HOME_UNREACHABLE = "home-unreachable"
    VOTERS_UNREACHABLE = "voters-unreachable"
    SECRET_UNREADABLE = "secret-unreadable"

    # What is wrong with a node or its peer. ``doctor`` chooses its advice by these.
    DISK_FAILED = "disk-failed"
    PERMISSION_DENIED = "permission-denied"
    RESTORING = "restoring"
    NO_MEMBER = "no-member"
    KEY_UNKNOWN = "key-unknown"
    CERTIFICATE_OUT_OF_DATE = "certificate-out-of-date"
    REJOINING = "rejoining"
    WRONG_VERSION = "wrong-version"
    UNREACHABLE = "unreachable"
    PYTHON_REPLACED = "python-replaced"

    def sentence(self, *names: object, note: str = "") -> Sentence:
        """Returns the fixed sentence of this reason."""
        return self.worded(_TEMPLATES[self].format(*names, note=note))

    def worded(self, text: str) -> Sentence:
        """Attaches this reason to any text."""
        sentence = Sentence(text)
        sentence.reason = self
        return sentence


class Sentence(str):
    """Text that knows its reason.
    Text that quotes it has none, unless it is made by ``reworded``."""

    reason: Reason


def reason_of(text: str) -> Reason | None:
    return text.reason if isinstance(text, Sentence) else None


def reworded(original: str, text: str) -> str:
    """Returns ``text`` with the reason of ``original``. Use it to add words to a sentence."""
    reason = reason_of(original)
    return reason.worded(text) if reason else text


def code_of(text: str) -> str | Unset:
    """Returns the value for the field that accompanies ``text`` in a message or a record."""
    return text.reason.value if isinstance(text, Sentence) else UNSET


def from_code(code: str | Unset | None) -> Reason | None:
    """Returns ``None`` for a code of a later release, whose sentence can still be shown."""
    return _BY_CODE.get(code or "")


def as_text(value: object) -> str:
    """An ``enc_hook`` for msgspec, which refuses subclasses of ``str``."""
    if isinstance(value, Sentence):
        return str(value)
    raise TypeError(f"{type(value).__name__} cannot be encoded")


def received(code: str | Unset | None, text: str) -> Reason | None:
    """Returns the reason in a stored record, or in git's report of a push.
    Without a code, the whole text must be a released sentence."""
    if isinstance(code, str):
        return from_code(code)
    found = _RELEASED.fullmatch(text)
    return Reason[found.lastgroup] if found and found.lastgroup else None


_BY_CODE: Mapping[str, Reason] = {each.value: each for each in Reason}

_TEMPLATES: Mapping[Reason, str] = {
    Reason.NO_VOTER: "this node is no voter of the repository; a voter can take the write",
    Reason.SUPERSEDED: "this node has not caught up with the repository's last handover",
    Reason.REPOSITORY_ABSENT: "repository does not exist{note}",
    Reason.REPOSITORY_EXISTS: "{} exists",
    Reason.GC_BEGAN: "a sweep of the repository has begun meanwhile: try again",
    Reason.RELABELED: "the repository was renamed, deleted or undeleted meanwhile: try again",
    Reason.SEARCH_OUTDATED: "this idempotency key may have been used meanwhile: try again",
    Reason.LOCKS_CHANGED: "a file was locked or unlocked meanwhile: try again",
    Reason.REF_ABSENT: "reference does not exist",
    Reason.REF_EXISTS: "reference already exists, fetch first (it is at {})",
    Reason.REF_MOVED: "fetch first{note}",
    Reason.HEAD_MOVED: "it has just become the default branch: push again",
    Reason.OBJECTS_MISSING: "missing necessary objects",
    Reason.UNRESTORED: (
        "this node has rejoined, and has not restored the repository yet; try again, "
        "or ask another node"
    ),
    Reason.PARTLY_CHECKED: (
        "{} has been checked only for repositories up to {}; "
        "repeat the request at once to check the others"
    ),
    Reason.ADDED: "it has been added to the cluster",
    Reason.EMPTIED: "its data directory is empty, but it was a member of cluster {}",
    Reason.RESET: "it was reset, or no longer knows which cluster it belongs to",
    Reason.HOME_UNREACHABLE: "home is not reachable",
    Reason.VOTERS_UNREACHABLE: "none of its voters answers",
    Reason.SECRET_UNREADABLE: (
        "hook.key cannot decrypt the hook's secret: restore the old hook.key, "
        "or set the secret again"
    ),
}
"""``{}`` is a name without spaces, and ``{note}`` is any further explanation."""

_PATTERNS: Mapping[Reason, str] = {
    **{
        each: re.escape(text).replace(r"\{\}", r"\S+").replace(r"\{note\}", ".*")
        for each, text in _TEMPLATES.items()
    },
    Reason.NO_QUORUM: "quorum not reach.*|(?:this node|no majority|too few) .*; nothing was sent",
    Reason.WAITED_TOO_LONG: "waited too long .*; nothing was sent",
    Reason.OVERLOADED: r"\d+ requests are already waiting for this repository",
    Reason.DISK_FULL: r"disk full\b.*",
}
_RELEASED = re.compile(
    "|".join(f"(?P<{each.name}>{pattern})" for each, pattern in _PATTERNS.items()), re.DOTALL
)
