"""Who is asked for a review. A request names an account or a group.

A request to a group goes to all of its present members, and the verdict of any of them answers it.
"""

from collections.abc import Collection, Iterator, Set
from itertools import islice

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import RepoId
from node.records.access.rules import is_guest
from node.records.access.state import AccessState
from node.records.pulls import people
from node.records.pulls.edits import custom, joined
from node.records.pulls.owners.approvals import Owners
from node.records.pulls.owners.names import MEMBERS_EXAMINED, OwnerNames
from node.records.pulls.owners.ownership import Ownership
from node.records.pulls.records import REVIEWERS_MAX, Pull

OWNERS_ASKED_MAX = 50
"""How many code owners one pull request asks, besides those whom people ask."""
TOO_MANY = f"a review can be requested from {REVIEWERS_MAX} accounts and groups"


def is_asked(access: AccessState, pull: Pull, login: str) -> bool:
    if people.is_among(access, login, [pull.author]):
        return False
    return not names_for(access, login).isdisjoint((*pull.reviewers, *pull.reviewer_groups))


def as_guests_see(access: AccessState, pull: Pull) -> Pull:
    """Omits the requests to groups and to code owners. They would tell a guest which groups exist,
    who is in them, which owners may write, and whose address ``CODEOWNERS`` names."""
    owners = {people.present(access, each) for each in pull.asked_owners}
    others = tuple(each for each in pull.reviewers if people.present(access, each) not in owners)
    return replace(pull, reviewers=others, reviewer_groups=())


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
    seen = set()
    for account in (people.present(access, each) for each in members):
        if account not in seen and people.may_be_asked(access, account, repository):
            seen.add(account)
            yield account


def with_asked(access: AccessState, repository: RepoId, pull: Pull, typed: Collection[str]) -> Pull:
    """Each name is an account, a group, or ``ORGANIZATION/TEAM``. Raises ``EditRefused``."""
    wanted = _resolved(access, repository, typed)
    asked = {people.present(access, each) for each in (*pull.reviewers, *pull.reviewer_groups)}
    for each, name in zip(typed, wanted, strict=True):
        if name in asked:  # gh sends the whole list again, including those who have left
            continue
        if people.is_among(access, name, [pull.author]):
            raise custom("Review cannot be requested from pull request author")
        if not may_be_asked(access, repository, name):
            raise custom(f"Reviews may only be requested from collaborators, not {each.lower()}")
    pull = _with(access, pull, wanted)
    owners = {people.present(access, each) for each in pull.asked_owners}
    if len({*pull.reviewers, *pull.reviewer_groups} - owners) > REVIEWERS_MAX:
        raise EditRefused(TOO_MANY)
    return pull


def without_asked(
    access: AccessState, repository: RepoId, pull: Pull, typed: Collection[str]
) -> Pull:
    names = _resolved(access, repository, typed)
    return _without(pull, {name for each in names for name in access.all_names(each)})


def answered_by(access: AccessState, pull: Pull, login: str) -> Pull:
    """Ends the requests that the latest review, which is this person's, answers. The other members
    of a group stay asked after a comment, and after an approval that cannot count."""
    if people.is_among(access, login, [pull.author]):
        return pull
    verdict = pull.reviews[-1].verdict
    is_void = verdict == "approved" and people.is_among(access, login, pull.pushers)
    if verdict == "commented" or is_void:
        return _without(pull, access.all_names(login))
    return _without(pull, names_for(access, login))


def with_owners(
    access: AccessState, repository: RepoId, pull: Pull, ownership: Ownership, *, are_required: bool
) -> Pull:
    """Asks each owner once, and the admins if a rule needs one in place of an owner. It skips those
    who cannot approve, and those who have a verdict on the present head."""
    names = OwnerNames(access, repository)
    known = {people.present(access, each) for each in pull.asked_owners}
    barred = {people.present(access, each) for each in (pull.author, *pull.pushers)}
    owners = dict.fromkeys(owner for each in ownership.owned for owner in each.owners)
    if are_required:
        admins = _needed_admins(access, repository, pull, ownership, barred)
        owners = dict.fromkeys(f"@{each}" for each in admins) | owners
    new: list[str] = []
    for owner in owners:
        if len(known) >= OWNERS_ASKED_MAX:
            break
        name = names.resolve(owner)
        can_approve = any(each not in barred for each in names.writers(owner))
        if name and name not in known and can_approve:
            known.add(name)
            new.append(name)
    if not new:
        return pull

    answered = {
        name
        for each in pull.reviews
        if (each.head, each.base) == (pull.head_oid, pull.base)
        if each.verdict != "commented" and not each.dismissal
        for name in names_for(access, each.author)
    }
    pull = _with(access, pull, [name for name in new if name not in answered])
    return replace(pull, asked_owners=(*pull.asked_owners, *new))


def _needed_admins(
    access: AccessState, repository: RepoId, pull: Pull, ownership: Ownership, barred: Set[str]
) -> list[str]:
    sole_author = pull.author if len(barred) == 1 else None
    owners = Owners(access, repository, sole_author, lambda account: account not in barred)
    return [name for each in owners.approvals(ownership, ()) for name in each.admins]


def may_be_asked(access: AccessState, repository: RepoId, name: str) -> bool:
    """A group needs a member with a role. Otherwise the writer of any public repository could
    send mail to every group."""
    if access.user(name):
        return people.may_be_asked(access, name, repository)
    members = map(access.present_owner, islice(access.members(name), MEMBERS_EXAMINED))
    return any(
        people.may_be_asked(access, each, repository) and not is_guest(access, each, repository)
        for each in members
    )


def _resolved(access: AccessState, repository: RepoId, typed: Collection[str]) -> list[str]:
    names = OwnerNames(access, repository)
    lowered = (each.lower() for each in typed)
    return [names.resolve(f"@{each}") or people.present(access, each) for each in lowered]


def _with(access: AccessState, pull: Pull, names: Collection[str]) -> Pull:
    """New names come last, which is how a note finds them."""

    def extended(present: tuple[str, ...], more: Collection[str]) -> tuple[str, ...]:
        return joined((people.present(access, each) for each in present), more)

    accounts = [name for name in names if access.user(name)]
    groups = [name for name in names if not access.user(name)]
    return replace(
        pull,
        reviewers=extended(pull.reviewers, accounts),
        reviewer_groups=extended(pull.reviewer_groups, groups),
    )


def _without(pull: Pull, names: Collection[str]) -> Pull:
    return replace(
        pull,
        reviewers=tuple(each for each in pull.reviewers if each not in names),
        reviewer_groups=tuple(each for each in pull.reviewer_groups if each not in names),
    )
