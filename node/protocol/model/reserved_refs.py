"""Keeps clients away from the names of candidates, and candidates out of a repository's copies.

Clients could create branches below ``gh-readonly-queue/`` up to release 0.9.0. Copies keep
those, even if they have the name of a candidate.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from node.protocol.model.candidate_refs import (
    CANDIDATE_BRANCH_PREFIX,
    CANDIDATE_PREFIX,
    is_candidate,
    is_made_by_queue,
)
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.metadata_refs import CANDIDATE_MARKERS_PREFIX
from node.protocol.model.register import Register

NAMES_RESERVED = f"names below {CANDIDATE_BRANCH_PREFIX} are reserved for the merge queue"
QUEUE_ONLY = "only the merge queue writes its candidates: change or close the pull request"

_FOLDER = RefName(CANDIDATE_PREFIX.removesuffix("/"))


def is_reserved(ref: str) -> bool:
    """Whether a ref could be taken for a candidate, or be in the way of one. Letter case is
    ignored, as it is by the file systems of macOS and Windows."""
    folded = ref.casefold()
    if f"{folded}/".startswith(CANDIDATE_PREFIX):
        return True
    # Git prefers a tag, and some other refs, to the branch with the same short name.
    namespace, found, rest = folded.partition(f"/{CANDIDATE_BRANCH_PREFIX}")
    if not found or namespace.startswith("refs/heads/"):
        return False
    return is_candidate(CANDIDATE_PREFIX + rest)


def refusal_of(ref: str, old: Oid, new: Oid, *, is_restore: bool = False) -> str:
    """Returns why a client may not make this update, or an empty string.
    ``refused_updates`` judges what depends on the repository."""
    if not is_reserved(ref):
        return ""
    # A push is not told of candidates, so it names no old value for one.
    if old == new == ZERO_OID or (is_candidate(ref) and new != ZERO_OID and not is_restore):
        return QUEUE_ONLY
    if old == ZERO_OID and not is_restore:
        return f"{NAMES_RESERVED}: choose another name"
    return ""


def refused_updates(register: Register, updates: Iterable[RefUpdate]) -> dict[RefName, str]:
    return {each.ref: QUEUE_ONLY for each in updates if is_made_by_queue(register.refs, each.ref)}


def without_candidates(register: Register) -> Register:
    """Returns what lists of branches show. It judges by name, because outposts lack markers."""
    return _without(register, is_candidate)


def for_copy(register: Register) -> Register:
    """Returns what a copy of the repository gets. It does not match what is stored."""

    def is_the_queues(ref: RefName) -> bool:
        return ref.startswith(CANDIDATE_MARKERS_PREFIX) or is_made_by_queue(register.refs, ref)

    return _without(register, is_the_queues)


def _without(register: Register, is_omitted: Callable[[RefName], bool]) -> Register:
    if _FOLDER not in register.refs.folders:
        return register
    omitted = dict.fromkeys(filter(is_omitted, register.refs))
    return replace(register, refs=register.refs.changed(omitted))
