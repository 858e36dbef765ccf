"""The names of the branches that hold a merge queue's candidates.

    gh-readonly-queue/BASE/pr-NUMBER-PARENT

The form is GitHub's, so a CI configuration that builds its queue also builds this one. ``PARENT``
is the commit that the candidate was built on, with which scripts compare to find the changed files.
A later candidate on the same parent has the same name, so only the record says what may land.

At level 9, the name ends with the candidate itself, because 0.10.0 recognizes no other.

An old import may have brought a branch of this form from GitHub. So each candidate that is named
after its parent has a hidden marker, which is written and deleted together with it.
"""

import re
from typing import NamedTuple

from node.protocol.model.ids import Oid, RefName
from node.protocol.model.metadata_refs import CANDIDATE_MARKERS_PREFIX
from node.protocol.model.refs import RefTable

CANDIDATE_BRANCH_PREFIX = "gh-readonly-queue/"
CANDIDATE_PREFIX = f"refs/heads/{CANDIDATE_BRANCH_PREFIX}"

_NAME = re.compile(r"(.+)/pr-([1-9][0-9]{0,9})-([0-9a-f]{40}|[0-9a-f]{64})")


class CandidateName(NamedTuple):
    base: str
    """The short name of the branch that the pull request is to land on."""
    number: int
    suffix: Oid

    @classmethod
    def parse(cls, ref: str) -> CandidateName | None:
        """Returns ``None`` if the full name of a ref does not have this form."""
        if not ref.startswith(CANDIDATE_PREFIX):
            return None
        found = _NAME.fullmatch(ref.removeprefix(CANDIDATE_PREFIX))
        return cls(found[1], int(found[2]), Oid(found[3])) if found else None

    @property
    def branch(self) -> str:
        return f"{CANDIDATE_BRANCH_PREFIX}{self.base}/pr-{self.number}-{self.suffix}"

    @property
    def ref(self) -> RefName:
        return RefName(f"refs/heads/{self.branch}")

    @property
    def marker(self) -> RefName:
        return RefName(f"{CANDIDATE_MARKERS_PREFIX}{self.number}-{self.suffix}")


def is_candidate(ref: str) -> bool:
    """Whether a ref has the name of a candidate."""
    return CandidateName.parse(ref) is not None


def is_made_by_queue(refs: RefTable, ref: RefName) -> bool:
    name = CandidateName.parse(ref)
    if name is None or ref not in refs:
        return False
    return refs[ref].oid == name.suffix or name.marker in refs
