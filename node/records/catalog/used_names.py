"""Decides whether a name may be given away only with the caller's consent (N10).

Clones keep the URL that they were made from. If another repository takes that name, their next push
sends it their whole history, which its readers may not be meant to see. An account or a group that
takes an owner's name gains the repositories below it.

The services call these functions in the edit that gives the name away, so no front end can omit the
check. A front end only passes on the caller's answer, as ``reuse_name``.
"""

from collections.abc import Iterable

from node.protocol.model.ids import RepoId
from node.records.access.actors import Actor
from node.records.access.edit import Changed
from node.records.access.records import Group, RecordRefused, User
from node.records.access.rules import client_of
from node.records.access.state import AccessState
from node.records.catalog.index import Index, Kind
from node.records.catalog.repositories import Listing, Lists
from node.records.catalog.repository_edits import DELETED, Tags

EXAMINED_MAX = 100
"""How many of the IDs that begin with an owner's name are searched for a transferred repository."""


class NameUsed(RecordRefused):
    """The request needs ``reuse_name``. The message says what would follow."""


def require_unused(reason: str) -> None:
    if reason:
        raise NameUsed(reason)


def why_used(
    access: AccessState,
    name: str,
    actor: str,
    *,
    taker: str = "",
    counts_deleted: bool = True,
) -> str:
    """Returns why giving this name to a repository needs consent, or an empty string. ``taker`` is
    the ID of that repository, if it exists. The result does not reveal where the name leads."""
    lists = access.lists
    if lists.holder(name):
        return ""
    # The owner's former names lead to the new repository too, unless they lead to a live one.
    for spelling in access.spellings(name.lower()):
        repository = lists.id_of(spelling)
        listing = lists.get(repository)
        if listing is None or repository == taker:
            continue
        if listing.state == "live" and spelling == name.lower():
            return (
                f"the name {name} still leads to a renamed repository, "
                "whose old clones would push their history to the one that takes the name"
            )
        is_deleted = listing.state in DELETED and not listing.outpost_of
        if is_deleted and counts_deleted and not _has_erased(access, actor, listing):
            return (
                f"the name {name} belonged to a deleted repository, "
                "whose old clones would push their history to the one that takes the name"
            )
    return ""


def why_moves_are_used(
    access: AccessState,
    tags: Tags,
    repositories: Iterable[RepoId],
    actor: str,
    *,
    counts_deleted: bool,
) -> str:
    """Like ``why_used``, for the names that these tags give to existing repositories."""
    after = access.updated(tags).lists
    for repository in filter(after.is_live, repositories):
        name = after.name_of(repository)
        reason = why_used(access, name, actor, taker=repository, counts_deleted=counts_deleted)
        if reason:
            return reason
    return ""


def why_owners_are_used(access: AccessState, index: Index, changed: Changed) -> str:
    """Returns why adding the accounts and groups in ``changed`` needs consent, or an empty string.
    A cluster admin gains nothing through its name."""
    for name, record in changed.items():
        gains = isinstance(record, Group) or (isinstance(record, User) and not record.admin)
        is_new = access.record(name) is None
        reason = why_owner_is_used(access.lists, index, name) if gains and is_new else ""
        if reason:
            return reason
    return ""


def why_owner_is_used(lists: Lists, index: Index, owner: str) -> str:
    """Returns why giving this name to an account or a group needs consent, or an empty string."""
    prefix = f"{owner}/"
    owned = [name for name, _ in index.page(Kind.NAME, prefix, 1) if name.startswith(prefix)]
    owned += map(lists.name_of, index.having(Kind.TRASH_OWNER, owner, "", 1))
    if owned:
        return (
            f"the name {owner} already owns repositories, such as {owned[0]}, "
            "which would belong to the account or group that takes the name"
        )
    for _, repository in index.page(Kind.ID, prefix, EXAMINED_MAX):
        if repository.startswith(prefix) and lists.is_live(lists.id_of(repository)):
            return (
                f"the name {repository} still leads to a transferred repository, "
                f"and the account or group that takes the name {owner} could reuse it"
            )
    return ""


def _has_erased(access: AccessState, actor: str, listing: Listing) -> bool:
    """Whether the caller has itself deleted the repository permanently, and so has given up its
    name. A failed import does that with the repository that it has created."""
    if listing.state == "trash" or listing.last is None:
        return False
    if Actor.parse(actor).is_operator:
        return Actor.parse(listing.last.by).is_operator
    return client_of(listing.last.by) in access.all_names(client_of(actor))
