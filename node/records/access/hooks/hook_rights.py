"""Finds webhooks through the index, and says with whose rights a hook reads. ``rules.decide`` makes
the decisions.

A hook sends to an address that its creator has chosen, so it reports only what that account may
read. The hook of an owner also stops while that account is disabled, or once the owner is removed.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from node.protocol.model.ids import RepoId
from node.records.access.hooks.hooks import OPERATOR, Deleted, Hook, patterns_of
from node.records.access.records import SYSTEM, Removed, User
from node.records.access.rules import (
    Credential,
    Right,
    Ruling,
    Who,
    decide,
    has_left,
    identify,
    right_to_record,
)
from node.records.access.state import AccessState
from node.records.access.terms import Term

Named = tuple[str, Hook]
"""A hook with the name of its record."""


def covering(access: AccessState, repository: RepoId, deleted_at: int) -> dict[str, Hook]:
    """Returns a repository's hooks, and reads no other.
    ``deleted_at`` is the version of its deletion, or 0 if it exists."""
    return {
        name: hook
        for text in _texts(access, repository, deleted_at)
        for name, hook in of_pattern(access, text)
    }


def ruling(
    access: AccessState, hook: Hook, repository: RepoId, deleted_at: int, now: datetime
) -> Ruling:
    """Decides whether the hook may report a repository's changes.
    ``deleted_at`` is as for ``covering``."""
    listed = {*hook.repos, *(each.key for each in hook.deleted)}
    is_deleted = bool(deleted_at) or (
        access.lists.get(repository) is not None and not access.lists.is_live(repository)
    )
    answers = {
        _decide(access, _readers(access, hook, text, is_deleted=is_deleted), repository, now)[0]
        for text in _texts(access, repository, deleted_at)
        if text in listed
    }
    return next(
        (each for each in (Ruling.ALLOWED, Ruling.UNKNOWN) if each in answers), Ruling.HIDDEN
    )


def stopped(access: AccessState, hook: Hook, now: datetime) -> dict[str, str]:
    """Maps each pattern for which the hook reports nothing to the account that lacks the right.
    Empty if the hook runs."""
    found = {}
    for pattern in hook.repos:
        target = access.lists.id_of(pattern)
        answer, account = _decide(access, _readers(access, hook, pattern), target, now)
        if answer is not Ruling.ALLOWED:
            found[pattern] = account
    return found


def transferred(access: AccessState, hook: Hook) -> list[str]:
    """Returns the repositories that may have had another owner when the hook was added. A transfer
    by 0.10.0 could keep a hook unasked, and did not record whether it was to keep access."""
    if hook.made_with:  # it was added or adopted at level 10
        return []
    found = []
    for name in hook.repos:
        repository = access.lists.holder(name) or ""
        listing = access.lists.get(repository)
        if listing and listing.last and listing.last.at_ms > hook.since:
            # The ID is the first name, and the list has only the last change of a name.
            names = (repository, listing.last.previous.lower(), name)
            if len({access.present_owner(each.partition("/")[0]) for each in names}) > 1:
                found.append(name)
    return found


def _readers(
    access: AccessState, hook: Hook, pattern: str, *, is_deleted: bool = False
) -> Iterator[str]:
    """Yields the accounts that must be able to read the repositories of a hook's pattern."""
    if not hook.owned:
        yield hook.by
        return
    owner = pattern.removesuffix("/*")
    is_personal = owner != pattern and isinstance(
        access.record(access.present_owner(owner)), User | Removed
    )
    yield owner if is_personal else OPERATOR
    # A deleted repository has no grants left, and an imported hook may name an unknown creator.
    creator = access.present_owner(hook.by)
    if has_left(access, creator) or (access.user(creator) and not is_deleted):
        yield creator


def _decide(
    access: AccessState, readers: Iterable[str], target: RepoId, now: datetime
) -> tuple[Ruling, str]:
    """Returns the first refusal, with the account that it concerns."""
    for account in readers:
        answer = decide(access, Credential(maker=account), now, Right.READ, target).answer
        if answer is not Ruling.ALLOWED:
            return answer, account
    return Ruling.ALLOWED, ""


def administers(access: AccessState, who: Who, pattern: str) -> bool:
    """Whether the caller is an admin of the repository or owner that a pattern names.
    Former names are not resolved."""
    return right_to_record(access, who, RepoId(pattern.removesuffix("/*"))) >= Right.ADMIN


def creator_administers(access: AccessState, hook: Hook, pattern: str, now: datetime) -> bool:
    """Whether the hook's creator could add a hook for this pattern today."""
    who = identify(access, Credential(maker=hook.by), now)
    return not who.problem and administers(access, Who(who.name, Right.ADMIN, who.holder), pattern)


def of_pattern(access: AccessState, pattern: str) -> list[Named]:
    """Returns the hooks that list exactly this pattern.
    ``pattern`` may also be the ``key`` of a deleted repository."""
    return [
        (found.name, found.value)
        for found in access.find_all(Term.HOOK_PATTERN, pattern)
        if isinstance(found.value, Hook)
    ]


def of_owner(access: AccessState, owner: str) -> list[Named]:
    """Returns the hooks for all repositories of an account or a group."""
    return of_pattern(access, f"{owner}/*")


def made_by(access: AccessState, account: str, after: str = "") -> Iterator[Named]:
    """Yields the hooks that an account has created or adopted, by name.
    Hooks that have ended are left out."""
    for found in access.find(Term.HOOK_MAKER, account, after):
        if isinstance(found.value, Hook) and not found.value.ended:
            yield found.name, found.value


def _texts(access: AccessState, repository: RepoId, deleted_at: int) -> tuple[str, ...]:
    """Returns the patterns that match the repository and, if it is deleted, the key of that
    deletion."""
    listing = access.lists.get(repository)
    name = listing.key if listing else repository
    if name.startswith(f"{SYSTEM}/"):
        return ()
    # An owner's hooks get its new name before its repositories do.
    owner = access.present_owner(name.partition("/")[0])
    patterns = tuple(
        dict.fromkeys((*patterns_of(name), *(f"{each}/*" for each in access.names_of(owner))))
    )
    if listing and listing.last and listing.state != "live":
        return *patterns, Deleted(listing.last.previous.lower(), listing.last.version).key
    if deleted_at and not (listing and listing.state == "live"):
        return *patterns, Deleted(name, deleted_at).key
    return patterns
