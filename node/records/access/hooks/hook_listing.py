"""Lists the webhooks that a caller may see, a page at a time, without reading the others.

The admin of a repository or an owner sees each of its hooks, but none of a hook's other patterns. A
listing first has, by name, the hooks that the caller made, and those of the owners all of whose
repositories it administers. Then come those of the repositories that are granted to the caller, by
repository. A cursor is accordingly the name of a hook or of a repository.
"""

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby, islice

from msgspec.structs import replace

from node.records.access.hooks.hook_rights import Named, administers, of_pattern
from node.records.access.hooks.hooks import PREFIX, Hook, HookName, patterns_of
from node.records.access.reach import granting_owners
from node.records.access.rules import CLUSTER, Right, Who, right_to_record
from node.records.access.state import AccessState
from node.records.access.terms import Term

GRANTS_MAX = 2000
"""The number of granted repositories that one page examines.
A page may therefore be short, or empty."""


def visible(access: AccessState, who: Who, name: str, hook: Hook) -> Hook | None:
    """Returns the part of a hook that the caller may see and remove, or ``None``."""
    if hook.ended:
        return None
    if manages(access, who, name):
        return hook
    own = tuple(pattern for pattern in hook.repos if administers(access, who, pattern))
    return replace(hook, repos=own, deleted=()) if own else None


def manages(access: AccessState, who: Who, name: str) -> bool:
    """Whether the caller may change and test the whole hook, and read its URL."""
    return right_to_record(access, who, HookName(name)) >= Right.ADMIN


def of_repository(access: AccessState, who: Who, repository: str) -> list[Named]:
    """Returns the visible hooks that cover the repository with this name."""
    found = dict(
        each for pattern in patterns_of(repository) for each in of_pattern(access, pattern)
    )
    shown = _visible(access, who, sorted(found.items()))
    return [
        (name, hook)
        for name, hook in shown
        if not set(hook.repos).isdisjoint(patterns_of(repository))
    ]


def page(access: AccessState, who: Who, after: str, limit: int) -> tuple[list[Named], str | None]:
    """Returns the hooks after a cursor, and the next cursor.
    The hooks of one granted repository share a page."""
    if administers(access, who, CLUSTER):
        return _by_name(access, who, access.names(Term.KIND, "hook", after), limit)
    holders = (who.holder, *access.groups_of(who.holder))
    administered = [each for each in holders if administers(access, who, f"{each}/*")]
    administered += granting_owners(access, who.holder, Right.ADMIN)
    owners = {name for each in administered for name in access.names_of(each)}
    found: list[Named] = []
    if not after or after.startswith(PREFIX):
        owned = (access.names(Term.HOOK_OWNER, owner, after) for owner in owners)
        created = access.names(Term.HOOK_MAKER, who.holder, after)
        found, following = _by_name(access, who, merge(created, *owned), limit)
        if following:
            return found, following
        after = "!"  # sorts before every repository
    granted = _distinct(merge(*(access.names(Term.GRANTEE, holder, after) for holder in holders)))
    for number, repository in enumerate(granted):
        hooks: list[Named] = []
        for name, hook in of_pattern(access, repository):
            hook_owners = (scope.partition("/")[0] for scope in hook.scopes)
            if hook.by == who.holder or not owners.isdisjoint(hook_owners):
                continue  # It has been listed by its name.
            shown = visible(access, who, name, hook)
            if shown and min(shown.repos) == repository:
                hooks.append((name, shown))
        if number == GRANTS_MAX or (found and len(found) + len(hooks) > limit):
            return found, after
        found = [*found, *hooks]
        after = repository
    return found, None


def _by_name(
    access: AccessState, who: Who, candidates: Iterable[str], limit: int
) -> tuple[list[Named], str | None]:
    names = list(islice(_distinct(candidates), limit + 1))
    hooks = [(name, hook) for name in names[:limit] if (hook := access.hook(name))]
    return _visible(access, who, hooks), names[limit - 1] if len(names) > limit else None


def _visible(access: AccessState, who: Who, hooks: Iterable[Named]) -> list[Named]:
    return [(name, shown) for name, hook in hooks if (shown := visible(access, who, name, hook))]


def _distinct(names: Iterable[str]) -> Iterator[str]:
    return (name for name, _ in groupby(names))
