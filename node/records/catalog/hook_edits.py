"""Pure functions that keep webhooks with their repositories and owners, in the style of
``repository_edits.py`` (N4).

A deleted repository moves from a hook's ``repos`` to its ``deleted``, so a new repository of that
name does not get the hook. A transfer to another owner drops the repository from its hooks, as it
drops grants and tokens, unless the transfer keeps access. That holds for a cluster admin's hooks
too, because their targets were chosen for the former owner.

Until an old hook is migrated (``migrations/hooks.py``), its record gets no new fields, and it only
follows renames.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from node.protocol.model.ids import RefName, RepoId
from node.records.access.hooks.hook_rights import covering, of_owner, of_pattern
from node.records.access.hooks.hooks import OPERATOR, PATTERNS_MAX, Deleted, Hook
from node.records.access.records import encode, tag_of
from node.records.access.rules import rights
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog.repositories import Listing, Transition

Hooks = dict[str, Hook | None]
"""The new hooks by record name. ``None`` deletes a hook."""


def renamed(after: AccessState, old: RepoId, new: RepoId, *, keep_access: bool) -> Hooks:
    """Moves a repository's hooks to its new name.
    ``after`` must already have the repository's settings under that name."""
    changed: Hooks = {}
    for name, hook in of_pattern(after, old):
        if _follows(after, hook, old, new, keep_access=keep_access):
            changed[name] = replace(
                hook, repos=_unique(new if each == old else each for each in hook.repos)
            )
        elif hook.owned is not None:
            changed[name] = without(hook, [old])
    return changed


def deleted(access: AccessState, before: Listing, step: Transition) -> Hooks:
    """Pauses a repository's hooks while it is in the trash, or ends them if it is erased."""
    gone = Deleted(before.key, step.version, step.at_ms if step.action == "erased" else 0)
    if before.state == "live":
        return retired(access, gone)
    if before.state != "trash":  # an outpost has no hooks
        return {}
    key = _trash_key(before)
    return {
        name: _with(hook, hook.repos, [*_others(hook, key), gone])
        for name, hook in of_pattern(access, key)
    }


def retired(access: AccessState, gone: Deleted) -> Hooks:
    """Moves a deleted repository out of ``repos``.
    It skips the hooks that were added for its name after this deletion."""
    return {
        name: with_deleted(hook, gone)
        for name, hook in of_pattern(access, gone.name)
        if hook.owned is not None and all(each.key != gone.key for each in hook.deleted)
    }


def undeleted(after: AccessState, before: Listing, new: RepoId) -> Hooks:
    """Resumes the hooks of a repository that leaves the trash. ``after`` is as for ``renamed``."""
    key = _trash_key(before)
    changed = Hooks()
    for name, hook in of_pattern(after, key):
        follows = _follows(after, hook, before.key, new, keep_access=False)
        changed[name] = _with(
            hook, _unique((*hook.repos, new)) if follows else hook.repos, _others(hook, key)
        )
    return changed


def owner_renamed(access: AccessState, old: str, new: str) -> dict[RefName, bytes | None]:
    """Moves an owner's hooks to its new name, and updates the hooks that read as this account."""
    hooks = dict(of_owner(access, old))
    for found in access.find(Term.HOOK_STATE, "unowned"):
        if isinstance(found.value, Hook) and found.value.by == old:
            hooks[found.name] = replace(found.value, by=new)
    patterns = {f"{old}/*": f"{new}/*"}
    return tags_of(
        {
            name: replace(hook, repos=_unique(patterns.get(each, each) for each in hook.repos))
            for name, hook in hooks.items()
        }
    )


def with_present_owners(access: AccessState, hook: Hook) -> Hook:
    """Replaces the former owners in a hook's patterns.
    The name of an existing repository changes only when that moves."""
    return replace(
        hook,
        repos=_unique(
            each if access.lists.holder(each) else present_pattern(access, each)
            for each in hook.repos
        ),
    )


def present_pattern(access: AccessState, pattern: str) -> str:
    owner, slash, rest = pattern.partition("/")
    return f"{access.present_owner(owner)}/{rest}" if slash else pattern


def disarmed(access: AccessState, repository: RepoId) -> Hooks:
    """Pauses the mirrors of a repository that may have lost pushes."""
    found = covering(access, repository, 0)
    return {name: replace(hook, armed="") for name, hook in found.items() if hook.armed}


def expired(hook: Hook, until_ms: int) -> Hook | None:
    """Forgets the repositories that were erased before this time, unless the hook was added for
    their name afterwards."""
    kept = [
        each
        for each in hook.deleted
        if each.name in hook.repos or not 0 < each.erased_ms < until_ms
    ]
    return _with(hook, hook.repos, kept)


def without(hook: Hook, names: Iterable[str]) -> Hook | None:
    """Returns the hook without these patterns, or ``None`` if nothing is left of it."""
    dropped = set(names)
    return _with(hook, tuple(each for each in hook.repos if each not in dropped), hook.deleted)


def tags_of(hooks: Hooks) -> dict[RefName, bytes | None]:
    return {tag_of(name): None if hook is None else encode(hook) for name, hook in hooks.items()}


def _follows(
    after: AccessState, hook: Hook, old: RepoId, new: RepoId, *, keep_access: bool
) -> bool:
    owners = {after.present_owner(name.partition("/")[0]) for name in (old, new)}
    if len(owners) > 1 and not keep_access:
        return False
    # Without a right on the repository, the creator must not learn its new name.
    return bool(hook.owned) or hook.by == OPERATOR or any(rights(after, hook.by, new))


def with_deleted(hook: Hook, gone: Deleted) -> Hook | None:
    """Returns the hook after the deletion of one of its repositories."""
    return _with(
        hook, tuple(each for each in hook.repos if each != gone.name), [*hook.deleted, gone]
    )


def _with(hook: Hook, repos: tuple[str, ...], gone: Iterable[Deleted]) -> Hook | None:
    """Keeps every repository in the trash, and the most recently erased ones."""
    kept = sorted(gone, key=lambda each: (each.erased_ms > 0, -each.erased_ms))[: 2 * PATTERNS_MAX]
    return replace(hook, repos=repos, deleted=tuple(kept)) if repos or kept else None


def _others(hook: Hook, key: str) -> list[Deleted]:
    return [each for each in hook.deleted if each.key != key]


def _trash_key(listing: Listing) -> str:
    assert listing.last is not None, "a transition has put the repository into the trash"
    return Deleted(listing.last.previous.lower(), listing.last.version).key


def _unique(patterns: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(patterns))
