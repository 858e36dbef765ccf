"""Keeps clients away from the names of candidates, and candidates out of a repository's copies.

Clients could create branches below ``gh-readonly-queue/`` up to release 0.9.0. Those are not
candidates (``candidate_refs.py``), and remain ordinary branches until they are deleted.
"""

from dataclasses import replace

from node.protocol.model.candidate_refs import (
    CANDIDATE_BRANCH_PREFIX,
    CANDIDATE_PREFIX,
    CandidateName,
    is_candidate,
)
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register

NAMES_RESERVED = f"names below {CANDIDATE_BRANCH_PREFIX} are reserved for the merge queue"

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
    return CandidateName.parse(CANDIDATE_PREFIX + rest) is not None


def refusal_of(ref: str, old: Oid, new: Oid, *, is_restore: bool = False) -> str:
    """Returns why a client may not make this update, or an empty string."""
    if not is_reserved(ref):
        return ""
    # A push is not told of candidates, so it names no old value for one.
    if any(is_candidate(ref, oid) for oid in (old, new)) or old == new == ZERO_OID:
        return "only the merge queue writes its candidates: change or close the pull request"
    if old == ZERO_OID and not is_restore:
        return f"{NAMES_RESERVED}: choose another name"
    return ""


def candidates_in(refs: RefTable) -> list[RefName]:
    if _FOLDER not in refs.folders:
        return []
    return [
        ref for ref in refs if ref.startswith(CANDIDATE_PREFIX) and is_candidate(ref, refs[ref].oid)
    ]


def without_candidates(register: Register) -> Register:
    """Returns what a copy of the repository gets. It does not match what is stored."""
    candidates = candidates_in(register.refs)
    if not candidates:
        return register
    return replace(register, refs=register.refs.changed(dict.fromkeys(candidates)))
