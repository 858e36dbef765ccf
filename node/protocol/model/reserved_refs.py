"""Keeps clients away from the names of candidates, and candidates out of a repository's copies.

Clients could create branches below ``gh-readonly-queue/`` up to release 0.9.0. Those remain
ordinary branches, unless they are candidates that an import has brought from GitHub.
"""

from collections.abc import Iterable
from dataclasses import replace

from node.protocol.model.candidate_refs import (
    CANDIDATE_BRANCH_PREFIX,
    CANDIDATE_PREFIX,
    is_candidate,
)
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.metadata_refs import INTENTS_REF
from node.protocol.model.refs import RefTable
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
    ``refused_deletions`` judges the deletion of a candidate."""
    if not is_reserved(ref):
        return ""
    # A push is not told of candidates, so it names no old value for one.
    if old == new == ZERO_OID or (is_candidate(ref) and new != ZERO_OID):
        return QUEUE_ONLY
    if old == ZERO_OID and not is_restore:
        return f"{NAMES_RESERVED}: choose another name"
    return ""


def refused_deletions(register: Register, updates: Iterable[RefUpdate]) -> dict[RefName, str]:
    """A candidate in a repository without automatic merges is an imported one, which may go."""
    if INTENTS_REF not in register.refs:
        return {}
    return {each.ref: QUEUE_ONLY for each in updates if is_candidate(each.ref)}


def candidates_in(refs: RefTable) -> list[RefName]:
    if _FOLDER not in refs.folders:
        return []
    return list(filter(is_candidate, refs))


def without_candidates(register: Register) -> Register:
    """Returns what a copy of the repository gets. It does not match what is stored."""
    candidates = candidates_in(register.refs)
    if not candidates:
        return register
    return replace(register, refs=register.refs.changed(dict.fromkeys(candidates)))
