"""Who is asked for a review. A request names an account or a group.

A request to a group goes to all of its present members, and the review of any of them answers it.
"""

from collections.abc import Iterator

from node.access.state import AccessState
from node.protocol.model.ids import RepoId
from node.pulls import people
from node.pulls.records import Pull


def is_asked(access: AccessState, pull: Pull, login: str) -> bool:
    if people.is_among(access, login, [pull.author]):
        return False
    return not names_for(access, login).isdisjoint((*pull.reviewers, *pull.reviewer_groups))


def names_for(access: AccessState, login: str) -> frozenset[str]:
    """Returns the names under which an account can be asked: its own and those of its groups,
    including former ones."""
    if not login or "/" in login:
        return frozenset()
    account = people.present(access, login)
    owners = (account, *access.groups_of(account))
    return frozenset(name for owner in owners for name in access.names_of(owner))


def accounts_behind(access: AccessState, repository: RepoId, name: str) -> Iterator[str]:
    """Yields the named account or the members of the named group, if they may read."""
    owner = people.present(access, name)
    members = [owner] if access.user(owner) else access.members(owner)
    for account in dict.fromkeys(people.present(access, each) for each in members):
        if people.may_be_asked(access, account, repository):
            yield account
