"""How many pull requests of a repository may be open.
Proposals are counted apart from branches, so that readers cannot lock the writers out."""

from collections.abc import Sequence

from node.common.ports.errors import EditRefused
from node.records.access.state import AccessState
from node.records.pulls.records import OPEN_MAX, Pull, Summary

OWN_OPEN_MAX = 50
"""How many proposals one account can have open in a repository to which it cannot push."""


def check_room(
    access: AccessState, pull: Pull, opened: Sequence[Summary], *, may_push: bool
) -> None:
    """Raises ``EditRefused`` if this pull request cannot join the open ones.
    ``may_push`` is about the client that opens or reopens it."""
    if any(each.number == pull.number for each in opened):
        return
    proposals = [each.proposal for each in opened if each.proposal]
    if pull.proposal is None:
        if len(opened) - len(proposals) >= OPEN_MAX:
            raise EditRefused(f"a repository can have {OPEN_MAX:,} open pull requests: close some")
        return
    names = access.all_names(pull.author)
    if not may_push and sum(each.author in names for each in proposals) >= OWN_OPEN_MAX:
        raise EditRefused(
            f"an account can have {OWN_OPEN_MAX} open proposals in a repository: close some"
        )
    if len(proposals) >= OPEN_MAX:
        raise EditRefused(f"a repository can have {OPEN_MAX:,} open proposals: have some closed")
