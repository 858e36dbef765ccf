"""Pure functions that edit the list of repositories. Each takes an ``AccessState`` and returns the
tags to write atomically.

    live ──trashed──▶ trash ──erased──▶ erasing ──▶ erased
      ▲ ◀─undeleted───┘                    ▲
      └──────────────erased────────────────┘

A name, its settings and the hooks that refer to it move in one write (N4). Each transition leaves
the listing ``pending`` until its label is written and ``finished`` is applied (N5).
"""

from collections.abc import Iterable, Iterator

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.records.access import parts
from node.records.access.changes import SettingChange, between
from node.records.access.entries import inline
from node.records.access.hooks.hooks import PREFIX
from node.records.access.records import (
    KEYS_TAG,
    RecordRefused,
    RepositoryRecord,
    encode,
    name_of,
    stored,
    tag_of,
)
from node.records.access.rules import Right, Who, client_of, right_to_record
from node.records.access.state import AccessState
from node.records.catalog import hook_edits
from node.records.catalog.repositories import NO_ENTRY, Entry, Listing, Lists, Transition, entry_tag

Tags = dict[RefName, bytes | None]
"""The new contents of tags. ``None`` deletes a tag."""

SEGMENT_MAX = 64
"""The longest second half of an ID that is derived from another."""
DAY_MS = 86_400_000
DELETED = ("trash", "erasing", "erased")


class NameTaken(RecordRefused):
    """Another repository has this name."""

    def __init__(self, name: RepositoryName) -> None:
        super().__init__(f"the name {name} is in use: choose another one")


class Unfinished(Exception):
    """The repository's previous rename or state change must finish before a new one can start."""

    def __init__(self, repository: RepoId) -> None:
        self.repository = repository


def created(
    access: AccessState,
    name: RepositoryName,
    listing: Listing,
    suffix: str,
    *,
    reuse: bool = True,
    creator: str = "",
) -> Tags:
    """Adds a new repository with default settings to the list (N1). If an erased repository had the
    same name and ``reuse`` is set, the new repository reuses its id, voters and version. The
    account ``creator``, if given, becomes its admin. Raises ``NameTaken`` and ``Unfinished``."""
    lists = access.lists
    repository = name.key
    _check_free(access, name)
    reuse &= lists.home_id(name.key) == name.key
    erased = lists.get(lists.id_of(name.key)) if reuse else None
    if erased and erased.state == "erased" and erased.key == name.key:
        repository = lists.id_of(name.key)
        listing = replace(erased, state="live", last=None, home=listing.home)
    elif name.key in lists.entries:
        stem = name.name[: SEGMENT_MAX - len(suffix) - 1]
        repository = RepoId(f"{name.owner}/{stem}-{suffix}".lower())
        if repository in lists.entries:
            raise NameTaken(name)
        listing = replace(listing, follows=lists.id_of(name.key))
    settings = encode(RepositoryRecord(grants={creator: "admin"})) if creator else None
    tags = listed(lists, repository, replace(listing, name=str(name)))
    return tags | {tag_of(name.key): settings}


def check_present_owner(access: AccessState, name: RepositoryName) -> None:
    """Raises ``RecordRefused`` if the name begins with a former name of an account or a group."""
    present = access.present_owner(name.owner_id)
    if present != name.owner_id:
        raise RecordRefused(
            f"the owner {name.owner_id} was renamed to {present}: "
            f"use the name {present}/{name.name}"
        )


def is_free_for(access: AccessState, name: RepositoryName, account: str) -> bool:
    """Whether a group's writer may take a name. Old clones still push to a name that was used
    before, so it must be new, unless that account has itself deleted the last repository of this
    name. The owner's former names count too."""
    lists = access.lists
    names = access.spellings(name.key)

    def has_deleted(before: Listing | None) -> bool:
        if before is None or before.last is None or before.key not in names:
            return False
        return before.state in DELETED and client_of(before.last.by) in access.names_of(account)

    return all(has_deleted(lists.get(lists.id_of(each))) for each in names if each in lists.entries)


def renamed(
    access: AccessState,
    repository: RepoId,
    name: RepositoryName,
    step: Transition,
    *,
    keep_access: bool,
) -> Tags:
    """Renames a repository. Raises ``NameTaken`` and ``Unfinished``."""
    before = _settled(access.lists, repository)
    if before.name == str(name):
        return {}
    listing = replace(before, name=str(name), last=step, pending=True)
    tags = listed(access.lists, repository, listing)
    if before.key == name.key:
        return tags
    _check_free(access, name, repository)
    keep_access |= _has_same_owner(access, before, name)
    settings = _carried(_settings(access, before), keep_access=keep_access)
    after = access.updated({tag_of(name.key): encode(settings or RepositoryRecord())})
    hooks = hook_edits.renamed(after, before.key, name.key, keep_access=keep_access)
    tags |= hook_edits.tags_of(hooks)
    return tags | {
        tag_of(before.key): None,
        tag_of(name.key): None if settings is None else encode(settings),
    }


def deleted(access: AccessState, repository: RepoId, step: Transition) -> Tags:
    """Erases a repository, or trashes it and removes its outposts (N6).
    Raises ``Unfinished`` and ``RecordRefused``."""
    before = _settled(access.lists, repository)
    # Outposts must first sync their pushes to this repository (H11).
    if before.outposts and step.action == "erased":
        regions = ", ".join(each.region for each in before.outposts)
        undelete = "undelete it, and " if before.state == "trash" else ""
        raise RecordRefused(
            f"the repository's outposts ({regions}) may have unsynced pushes: "
            f"{undelete}remove the outposts first"
        )
    before = replace(
        before, outposts=tuple(replace(each, state="removing") for each in before.outposts)
    )
    if step.action == "trashed":
        until_ms = step.at_ms + access.lists.trash_days * DAY_MS
        settings = _settings(access, before)
        after = replace(
            before, state="trash", settings=settings and stored(settings), until_ms=until_ms
        )
    else:
        after = replace(before, state="erasing", settings=None)
    tags = listed(access.lists, repository, replace(after, last=step, pending=True))
    tags |= hook_edits.tags_of(hook_edits.deleted(access, before, step))
    if before.state == "live":
        tags[tag_of(before.key)] = None
    return tags


def redated(lists: Lists, repository: RepoId, at_ms: int) -> Tags:
    """Moves a deletion that is dated after ``at_ms`` back to that time.
    Its time in the trash keeps its length."""
    before = lists.get(repository)
    if before is None or before.state != "trash" or before.pending:
        return {}
    if before.last is None or before.last.at_ms <= at_ms:
        return {}
    until_ms = before.until_ms - before.last.at_ms + at_ms
    deletion = replace(before.last, at_ms=at_ms)
    return listed(lists, repository, replace(before, last=deletion, until_ms=until_ms))


def undeleted(
    access: AccessState, repository: RepoId, name: RepositoryName, step: Transition
) -> Tags:
    """Restores a repository from the trash. Its keys and tokens are dropped if another holder has
    them by now. Raises ``NameTaken`` and ``Unfinished``."""
    before = _settled(access.lists, repository)
    _check_free(access, name)
    after = replace(
        before, name=str(name), state="live", settings=None, until_ms=0, last=step, pending=True
    )
    tags = listed(access.lists, repository, after) | {tag_of(name.key): None}
    saved = before.settings and access.bound(before.settings)
    settings = _carried(saved, keep_access=_has_same_owner(access, before, name))
    if settings:
        keys = {
            label: key
            for label, key in settings.keys.items()
            if not access.key_holders(key.fingerprint)
        }
        taken = [
            label for label, token in inline(settings.tokens).items() if access.token(token.sha256)
        ]
        # The secrets in a part stay reserved in the trash.
        tokens = parts.changed(settings.tokens, dict.fromkeys(taken))
        tags[tag_of(name.key)] = encode(replace(settings, keys=keys, tokens=tokens))
        if keys:
            # Serializes key additions (S3).
            tags[KEYS_TAG] = f"{repository} {step.version}".encode()

    with_settings = access.updated({tag_of(name.key): tags[tag_of(name.key)]})
    resumed = hook_edits.undeleted(with_settings, before, name.key)
    return tags | hook_edits.tags_of(resumed)


def finished(lists: Lists, repository: RepoId, step: Transition) -> Tags:
    """Marks a transition as finished, unless it already is.
    The caller must first write the ``Label`` and erase any data."""
    listing = lists.get(repository)
    if listing is None or not listing.pending or listing.last != step:
        return {}
    state = "erased" if step.action == "erased" else listing.state
    return listed(lists, repository, replace(listing, pending=False, state=state))


def listed(lists: Lists, repository: RepoId, listing: Listing) -> Tags:
    """Stores a listing. If the repository is live, this also maps its name to its id."""
    short = replace(listing, name="") if listing.name == repository else listing
    entries = {repository: replace(_next(lists, repository), listing=short)}
    if listing.state == "live":
        named = entries.get(listing.key) or _next(lists, listing.key)
        leads_to = "" if listing.key == repository else repository
        entries[listing.key] = replace(named, leads_to=leads_to)
    return {entry_tag(key): msgspec.json.encode(entry) for key, entry in entries.items()}


def touched(lists: Lists, name: str) -> Tags:
    """Bumps a repository's revision, so that a settings change conflicts with a concurrent rename
    or deletion (N4)."""
    repository = lists.holder(name)
    if not repository:
        return {}
    return {entry_tag(repository): msgspec.json.encode(_next(lists, repository))}


def _next(lists: Lists, key: str) -> Entry:
    if key not in lists.entries:
        return NO_ENTRY
    return replace(lists.entries[key], revision=lists.entries[key].revision + 1)


def _settled(lists: Lists, repository: RepoId) -> Listing:
    listing = lists.get(repository)
    assert listing is not None, "the caller has checked its state"
    if listing.pending:
        raise Unfinished(repository)
    return listing


def check_untaken(access: AccessState, name: RepositoryName, repository: str = "") -> None:
    """Raises ``NameTaken`` if another repository has the name, or is about to get it because its
    owner is being renamed (N8)."""
    holder = access.lists.holder
    owners = access.names_of(access.present_owner(name.owner_id))
    if any(holder(f"{owner}/{name.name}") not in (None, repository) for owner in owners):
        raise NameTaken(name)


def _check_free(access: AccessState, name: RepositoryName, repository: str = "") -> None:
    check_untaken(access, name, repository)
    lists = access.lists
    former = lists.id_of(name.key)
    if lists.get(former):
        _settled(lists, former)


def _settings(access: AccessState, listing: Listing) -> RepositoryRecord | None:
    if tag_of(listing.key) in access.unreadable:
        raise RecordRefused(f"the record of {listing.name} cannot be read: repair it, or remove it")
    return access.named(listing.key) if listing.key in access.records else None


def _has_same_owner(access: AccessState, before: Listing, name: RepositoryName) -> bool:
    return access.present_owner(before.key.partition("/")[0]) == access.present_owner(name.owner_id)


def _carried(settings: RepositoryRecord | None, *, keep_access: bool) -> RepositoryRecord | None:
    """Returns the settings to store under the new name.
    If the owner changes, grants and credentials are dropped by default."""
    if settings is None or keep_access:
        return settings
    return replace(settings, grants={}, tokens={}, keys={}, jobs={})


def transfer_changes(
    access: AccessState, who: Who, tags: Tags, repositories: Iterable[RepoId]
) -> Iterator[SettingChange]:
    """Lists how these tags change the rights in the repositories that get another owner. The
    setting ``owner`` stands for the roles and the rules that come with an owner. A hook is listed
    only if the caller may see it, because it can name other owners' repositories."""
    after = access.updated(tags)
    moved = False
    for repository in repositories:
        old = access.lists.get(repository)
        new = after.lists.get(repository)
        if old is None or new is None:
            continue
        if _has_same_owner(access, old, RepositoryName.parse(new.name)):
            continue
        moved = True
        old_owner = access.present_owner(old.key.partition("/")[0])
        new_owner = access.present_owner(new.key.partition("/")[0])
        yield SettingChange(new.key, "owner", "", old_owner, new_owner)

        if old.state == "live":
            settings = _settings(access, old)
        else:
            settings = old.settings and access.bound(old.settings)
        # The trash keeps the names that grantees had then.
        for each in between(new.key, settings, after.record(new.key)):
            entry = access.present_owner(each.name) if each.setting == "grants" else each.name
            yield SettingChange(each.record, each.setting, entry, each.before, each.after)

    if not moved:
        return
    hooks = (name_of(tag) for tag in tags if tag.startswith(tag_of(PREFIX)))
    for name in hooks:
        if right_to_record(access, who, name) >= Right.ADMIN:
            yield from between(name, access.record(name), after.record(name))
