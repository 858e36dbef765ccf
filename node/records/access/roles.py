"""Lists who has a role in a repository, from any position on, so that a page costs the same however
long the list is."""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import partial
from heapq import merge
from itertools import groupby
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access import parts
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.entries import Entries
from node.records.access.records import Group, RepositoryRecord
from node.records.access.rules import Right, allowed_by, rights
from node.records.access.state import AccessState
from node.records.access.terms import Term

ACCOUNTS = "1"
"""In ``roles_of``, the position of an account is this prefix and its name."""


class Holder(NamedTuple):
    """An account, a credential or the public, with its highest right."""

    who: str
    right: Right
    reason: str


def role_of_account(access: AccessState, repository: RepoId, account: str) -> Holder | None:
    """Returns the role of an enabled account.
    The right that the repository's visibility gives to all accounts is no role."""
    user = access.user(account)
    if user is None or user.disabled:
        return None
    subject = access.lists.subject(repository)
    found = list(rights(access, account, subject))
    by_visibility = access.named(subject).visibility != "private"
    return (
        Holder(account, *max(found, key=lambda each: each[0]))
        if len(found) > by_visibility
        else None
    )


def visible_to(settings: RepositoryRecord) -> list[Holder]:
    """Returns who may read a repository without a role."""
    if settings.public:
        return [Holder("everybody", Right.FETCH, "public")]
    return [Holder("all", Right.READ, "internal: every account")] if settings.internal else []


def accounts_of(
    access: AccessState, repository: RepoId, after: str = "", *, only_granted: bool = False
) -> Iterator[tuple[str, Holder]]:
    """Yields each enabled account that has a role, with its position. The position is the account's
    name, or a former name that a record still has. ``only_granted`` skips the members of groups,
    unless they are listed for another reason."""
    subject = access.lists.subject(repository)
    owner = access.present_owner(subject.partition("/")[0])
    grants = access.grants_on(subject)
    granted = (name for each in grants for name in granted_groups(access, each))
    groups = () if only_granted else {owner, *map(access.present_owner, granted)}
    lists = [{owner: "admin"}, *grants, *map(access.members, groups)]
    names = ((name for name, _ in parts.after(each, after)) for each in lists)
    for name, _ in groupby(merge(*names, access.names(Term.ADMIN, after=after))):
        account = access.present_owner(name)
        if account != name:
            user = access.user(account)
            if user and (user.admin or any(account in each for each in lists)):
                continue  # The account is listed under its present name.
        holder = role_of_account(access, repository, account)
        if holder:
            yield name, holder


def granted_groups(
    access: AccessState, grants: Mapping[str, str], after: str = ""
) -> Iterator[str]:
    """Yields the groups among a repository's grants, in order.
    In a part, it skips from group to group."""
    if not isinstance(grants, Entries):
        names = (name for name, _ in parts.after(grants, after))
    else:
        names = merge(
            *(
                _among(access, grants, *kind, after)
                for kind in ((Term.KIND, "group"), (Term.RENAMED, ""))
            )
        )
    return (name for name in names if isinstance(access.record(access.present_owner(name)), Group))


def _among(
    access: AccessState, grants: Entries[str], kind: Term, text: str, after: str
) -> Iterator[str]:
    """Intersects two sorted lists by skipping ahead in each, so the shorter one determines the
    cost."""
    while name := next(access.names(kind, text, after), None):
        if name in grants:
            yield name
        after = next(access.names(Term.ENTRY, grants.part.id, name), "")
        if not after:
            return
        if after == next(access.names(kind, text, start=after), None):
            yield after


def roles_of(
    access: AccessState, repository: RepoId, now: datetime, after: str = ""
) -> Iterator[tuple[str, Holder]]:
    """Yields everyone with access and their positions, in this order: accounts, tokens, keys, jobs,
    the public."""
    subject = access.lists.subject(repository)
    settings = access.named(subject)

    def credentials(
        held: Mapping[str, Token | Key], what: str, start: str
    ) -> Iterator[tuple[str, Holder]]:
        for name, each in parts.after(held, start):
            right, _ = allowed_by(access, subject, each)
            if right and not each.ended(now):
                reason = f"{what}, for {' '.join(each.refs)}" if each.refs else what
                yield name, Holder(name, right, reason)

    jobs = {}
    for name, job in settings.jobs.items():
        right, _ = allowed_by(access, subject, job)
        if right:
            jobs[name] = Holder(name, right, f"CI job, by {job.issuer}")
    sections: dict[str, Callable[[str], Iterator[tuple[str, Holder]]]] = {
        ACCOUNTS: partial(accounts_of, access, repository),
        "2": partial(credentials, settings.tokens, "repository token"),
        "3": partial(credentials, settings.keys, "deploy key"),
        "4": partial(parts.after, jobs),
        "5": partial(parts.after, {each.who: each for each in visible_to(settings)}),
    }
    for section, listed in sections.items():
        if section >= after[:1]:
            yield from (
                (section + name, holder)
                for name, holder in listed(after[1:] if section == after[:1] else "")
            )
