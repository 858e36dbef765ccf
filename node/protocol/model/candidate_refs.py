"""The names of the branches that hold a merge queue's candidates.

    gh-readonly-queue/BASE/pr-NUMBER-COMMIT

The prefix is GitHub's, so a CI configuration that builds its queue also builds this one. ``COMMIT``
is the candidate itself, so such a branch never moves. On GitHub it is the candidate's parent, which
tells imported branches from the cluster's own.
"""

import re
from typing import NamedTuple

from node.protocol.model.ids import Oid, RefName

CANDIDATE_BRANCH_PREFIX = "gh-readonly-queue/"
CANDIDATE_PREFIX = f"refs/heads/{CANDIDATE_BRANCH_PREFIX}"

_NAME = re.compile(r"(.+)/pr-([1-9][0-9]{0,9})-([0-9a-f]{40}|[0-9a-f]{64})")


class CandidateName(NamedTuple):
    base: str
    """The short name of the branch that the pull request is to land on."""
    number: int
    commit: Oid

    @classmethod
    def parse(cls, ref: str) -> CandidateName | None:
        """Returns ``None`` if the full name of a ref does not have this form."""
        if not ref.startswith(CANDIDATE_PREFIX):
            return None
        found = _NAME.fullmatch(ref.removeprefix(CANDIDATE_PREFIX))
        return cls(found[1], int(found[2]), Oid(found[3])) if found else None

    @property
    def branch(self) -> str:
        return f"{CANDIDATE_BRANCH_PREFIX}{self.base}/pr-{self.number}-{self.commit}"

    @property
    def ref(self) -> RefName:
        return RefName(f"refs/heads/{self.branch}")


def is_candidate(ref: str, oid: str) -> bool:
    """Whether a ref with this value is a candidate, and not an older branch below the prefix."""
    name = CandidateName.parse(ref)
    return name is not None and name.commit == oid
