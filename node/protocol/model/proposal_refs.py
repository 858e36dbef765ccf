"""The names under which clients push to a proposal, and fetch a pull request.

    refs/for/BASE/TOPIC     opens the pusher's proposal, or updates it
    refs/pull/N/head        the head of a pull request

No repository stores such a ref, and no change may name one.
"""

from dataclasses import dataclass

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import RefName

FOR_PREFIX = "refs/for/"
PULL_REF_PREFIX = "refs/pull/"
PROPOSAL_PREFIXES = (FOR_PREFIX, PULL_REF_PREFIX)


@dataclass(frozen=True, slots=True)
class UnstoredUpdate(RefUpdate):
    """Stands for a push to a proposal, wherever pushes are checked or recounted."""

    def __post_init__(self) -> None:
        assert self.ref.startswith(PROPOSAL_PREFIXES)


def pull_ref(number: int) -> RefName:
    return RefName(f"{PULL_REF_PREFIX}{number}/head")
