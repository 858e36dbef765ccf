"""Finds webhooks through the index, and says with whose rights a hook reads. ``rules.decide`` makes
the decisions.

A hook that is ``owned`` was approved by an admin of everything that it lists, so it needs no
account. Only the hook of an owner stops, while that account is disabled or once the owner is
removed. Any other hook reads as its creator.
"""

from collections.abc import Iterator
from datetime import datetime

from node.access.hooks import OPERATOR, Deleted, Hook, patterns_of
from node.access.records import SYSTEM, Removed, User
from node.access.rules import Credential, Right, Ruling, Who, decide, identify, right_to_record
from node.access.state import AccessState
from node.access.terms import Term
from node.protocol.model.ids import RepoId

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
    readers = (
        reader_of(access, hook, text)
        for text in _texts(access, repository, deleted_at)
        if text in listed
    )
    answers = {decide(access, reader, now, Right.READ, repository).answer for reader in readers}
    return next(
        (each for each in (Ruling.ALLOWED, Ruling.UNKNOWN) if each in answers), Ruling.HIDDEN
    )


def reader_of(access: AccessState, hook: Hook, pattern: str) -> Credential:
    """Returns the credential with which the hook reads the repositories of one of its patterns."""
    if not hook.owned:
        return Credential(maker=hook.by)
    owner = pattern.removesuffix("/*")
    is_personal = owner != pattern and isinstance(
        access.record(access.present_owner(owner)), User | Removed
    )
    return Credential(maker=owner if is_personal else OPERATOR)


def stopped(access: AccessState, hook: Hook, now: datetime) -> dict[str, str]:
    """Maps each pattern for which the hook reports nothing to the account that lacks the right.
    Empty if the hook runs."""
    readers = {pattern: reader_of(access, hook, pattern) for pattern in hook.repos}
    return {
        pattern: reader.maker
        for pattern, reader in readers.items()
        if decide(
            access, reader, now, Right.READ, access.lists.id_of(pattern.removesuffix("/*"))
        ).answer
        is not Ruling.ALLOWED
    }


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
