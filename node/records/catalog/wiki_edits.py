"""Extends a change of a repository to its wiki, which is the repository ``NAME.wiki`` of the same
owner.

Only the name connects the two, so wikis from earlier releases need no conversion. Both change in
one write, which a crash cannot split. But a name does not prove that the two belong together, and a
wiki may be more restricted on purpose. Therefore:

- Nothing that lets more people in follows: neither a wider visibility, nor a higher role.
- Nothing is erased with the repository.
- A narrower visibility always follows. Any other change follows only if the caller is an admin of
  the wiki.

Each function also returns notes, which tell the caller what has happened to the wiki and what has
not.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.protocol.model.names import NameRefused, RepositoryName
from node.records.access.edit import Changed, edited
from node.records.access.records import ROLES, RecordRefused, RepositoryRecord, encode, tag_of
from node.records.access.rules import Right, Who, right_to_record
from node.records.access.state import AccessState
from node.records.access.visibility import patch_for
from node.records.catalog import repository_edits as naming
from node.records.catalog.repositories import Listing, Lists, Transition
from node.records.catalog.repository_edits import NameTaken, Tags

WIKI_SUFFIX = ".wiki"
NAMESAKES_MAX = 8
"""How many earlier holders of a wiki's name are searched for the one that was deleted with its
repository."""
SHOWN_MAX = 5

_VISIBILITIES = ("private", "internal", "public")
_ROLES = (None, *ROLES)

Part = tuple[dict[str, Any], str]
"""A part of the wiki's merge patch, which may be empty, and its note."""


class Followed(NamedTuple):
    """The tags that change a repository's name or state, together with its wiki's."""

    tags: Tags
    notes: tuple[str, ...] = ()
    wiki: RepoId | None = None
    """The wiki's id, if the tags begin a transition of the wiki."""


def wiki_of(access: AccessState, name: str) -> RepoId | None:
    """Returns the name of a repository's wiki, if it has one.
    While their owner is being renamed, the two may differ in it."""
    owner, _, rest = name.lower().partition("/")
    names = (
        RepoId(f"{each}/{rest}{WIKI_SUFFIX}")
        for each in access.names_of(access.present_owner(owner))
    )
    return next(filter(access.lists.holder, names), None)


def is_admin(access: AccessState, who: Who, wiki: RepoId) -> bool:
    return right_to_record(access, who, wiki) >= Right.ADMIN


def why_reserved(access: AccessState, writer: Who, name: RepositoryName) -> str:
    """Returns why a group's writer may not create a repository that would be paired with another's,
    or an empty string."""
    wiki = wiki_of(access, name.key)
    if wiki and not is_admin(access, writer, wiki):
        return f"the repository {wiki} would become the wiki of {name}"
    if not name.key.endswith(WIKI_SUFFIX):
        return ""
    repository = RepositoryName(name.owner, name.name[: -len(WIKI_SUFFIX)])
    live = next(filter(access.lists.holder, access.spellings(repository.key)), None)
    # A deleted or renamed repository may get its name back.
    is_own = (
        is_admin(access, writer, RepoId(live))
        if live
        else naming.is_free_for(access, repository, writer.holder)
    )
    return "" if is_own else f"the repository {name} would become the wiki of {repository}"


def adopted(access: AccessState, name: RepositoryName) -> tuple[str, ...]:
    """Returns the note for a repository that gets its name beside an existing wiki, which others
    may control."""
    wiki = wiki_of(access, str(name))
    if wiki is None:
        return ()
    own = access.named(wiki)
    if not (own.grants or own.tokens or own.keys or own.jobs):
        return ()
    fact = f"the existing {own.visibility} repository {wiki} is now the wiki of {name}"
    return (f"{fact}, and keeps its own grants and credentials; see: gitquorum repo access {wiki}",)


# ---------------------------------------------------------------- settings


def with_wikis(
    access: AccessState, who: Who, patch: Mapping[str, object], *, follow: bool
) -> tuple[Mapping[str, object], list[str]]:
    """Adds to a patch what follows from it for wikis. What the patch itself says about a wiki takes
    precedence. Without ``follow``, the patch stays as it is, and only a wiki that stays more
    visible is noted. Raises like ``edited``."""
    wikis = {name: wiki_of(access, name) for name in patch if "/" in name}
    pairs = {name: wiki for name, wiki in wikis.items() if wiki}
    if not pairs:
        return patch, []
    changed = edited(access, patch)
    result = dict(patch)
    notes = list[str]()
    for name, wiki in pairs.items():
        own = patch.get(wiki, {})
        if not isinstance(own, dict) or tag_of(wiki) in access.unreadable:
            continue
        pair = _Pair(
            wiki, access.named(name), _after(access, changed, name), _after(access, changed, wiki)
        )
        wish = patch[name]
        if not isinstance(wish, dict):
            wish = dict.fromkeys(("public", "archived", "grants"))

        found: list[Part] = []
        if {"public", "internal"} & wish.keys() and not {"public", "internal"} & own.keys():
            found += _visibility(pair, follow=follow)
        if follow and "archived" not in own:
            found += _archived(pair, allowed=is_admin(access, who, wiki))
        if follow and "grants" in wish and "grants" not in own:
            found += _grants(access, pair, wish["grants"], allowed=is_admin(access, who, wiki))
        more = {field: value for part, _ in found for field, value in part.items()}
        if more:
            result[wiki] = own | more
        notes += (note for _, note in found)
    return result, notes


class _Pair(NamedTuple):
    wiki: RepoId
    before: RepositoryRecord
    after: RepositoryRecord
    """The repository's settings, before and after the patch."""
    own: RepositoryRecord
    """The wiki's settings."""


def _after(access: AccessState, changed: Changed, name: str) -> RepositoryRecord:
    record = changed.get(name, access.named(name))
    return record if isinstance(record, RepositoryRecord) else RepositoryRecord()


def _visibility(pair: _Pair, *, follow: bool) -> Iterator[Part]:
    wanted = pair.after.visibility
    own = pair.own.visibility
    if follow and _VISIBILITIES.index(wanted) < _VISIBILITIES.index(own):
        yield patch_for(wanted), f"the wiki {pair.wiki} is now {wanted} too"
    elif wanted != own:
        yield (
            {},
            (
                f"the wiki {pair.wiki} stays {own}; an admin of it can run: "
                f"gitquorum repo edit {pair.wiki} --{wanted}"
            ),
        )


def _archived(pair: _Pair, *, allowed: bool) -> Iterator[Part]:
    if (wanted := pair.after.archived) in (pair.before.archived, pair.own.archived):
        return
    state = "archived" if wanted else "unarchived"
    if allowed:
        yield {"archived": wanted}, f"the wiki {pair.wiki} was {state} too"
    else:
        yield {}, f"the wiki {pair.wiki} was not {state}, because you are not its admin"


def _grants(
    access: AccessState, pair: _Pair, wish: Mapping[str, object] | None, *, allowed: bool
) -> Iterator[Part]:
    if not allowed:
        yield {}, f"the roles on the wiki {pair.wiki} are unchanged, because you are not its admin"
        return
    lowered: dict[str, str | None] = {}
    lacking: dict[str, str | None] = {}
    for name in map(access.present_owner, pair.before.grants if wish is None else wish):
        old, new, own = (
            _ROLES.index(access.role_among(each.grants, name))
            for each in (pair.before, pair.after, pair.own)
        )
        if new < own and (new < old or not new):
            lowered[name] = _ROLES[new]
        elif new > own:
            lacking[name] = _ROLES[new]
    if lowered:
        roles = _some([f"{name} {role or 'none'}" for name, role in lowered.items()])
        yield {"grants": lowered}, f"the grants on the wiki {pair.wiki} were lowered too: {roles}"
    if lacking:
        commands = _some(
            [f"gitquorum repo grant {pair.wiki} {name} {role}" for name, role in lacking.items()]
        )
        yield (
            {},
            (
                f"the grant does not apply to the wiki {pair.wiki}; to give it there too, run: "
                f"{commands}"
            ),
        )


def _some(items: list[str]) -> str:
    return "; ".join(items[:SHOWN_MAX]) + (
        f"; and {len(items) - SHOWN_MAX} more" if len(items) > SHOWN_MAX else ""
    )


# ---------------------------------------------------------------- names and the trash


def renamed(
    access: AccessState,
    repository: RepoId,
    name: RepositoryName,
    step: Transition,
    *,
    keep_access: bool,
) -> Followed:
    """Like ``repository_edits.renamed``. The caller is an admin of both owners, and so of the wiki.
    The rename is refused if the wiki cannot follow, because a wiki that stays behind would miss all
    later changes."""
    tags = naming.renamed(access, repository, name, step, keep_access=keep_access)
    if not tags:
        return Followed(tags)
    found = wiki_of(access, step.previous)
    if not found:
        return Followed(tags, adopted(access, name))
    wiki = access.lists.id_of(found)
    own_step = replace(step, previous=_shown(access.lists, found), key=None)
    try:
        new = RepositoryName.new(f"{name}{WIKI_SUFFIX}")
    except NameRefused as error:
        raise RecordRefused(
            f"the wiki {found} cannot be renamed too ({error}): choose a shorter name"
        ) from error
    tags |= naming.renamed(access.updated(tags), wiki, new, own_step, keep_access=keep_access)
    return Followed(
        tags, (f"the wiki {own_step.previous} was renamed to {new} in the same way",), wiki
    )


def deleted(access: AccessState, who: Who, repository: RepoId, step: Transition) -> Followed:
    """Like ``repository_edits.deleted``, for a live repository."""
    tags = naming.deleted(access, repository, step)
    found = wiki_of(access, step.previous)
    if not found:
        return Followed(tags)
    if step.action == "trashed" and is_admin(access, who, found):
        wiki = access.lists.id_of(found)
        own_step = replace(step, previous=_shown(access.lists, found), key=None)
        tags |= naming.deleted(access.updated(tags), wiki, own_step)
        return Followed(tags, (f"the wiki {found} was moved to the trash too",), wiki)
    patch, note = _left_behind(access, step.previous, found)
    for name, record in edited(access, patch).items():
        tags[tag_of(name)] = encode(record) if record else None
        tags |= naming.touched(access.lists, name)
    return Followed(tags, (note,))


def _left_behind(access: AccessState, name: str, wiki: RepoId) -> tuple[dict[str, object], str]:
    """Returns the patch and the note for a wiki that outlives its repository. The deletion of a
    private repository hides nothing, so a failed import that removes its own new repository leaves
    an older namesake alone."""
    was_private = access.named(name.lower()).visibility == "private"
    state: str = access.named(wiki).visibility
    patch: dict[str, object] = {}
    if not was_private and state != "private":
        patch[wiki] = patch_for("private")
        state = "now private"
    note = f"the wiki {wiki} was not deleted, and is {state}"
    return patch, f"{note}; an admin of it can run: gitquorum repo delete {wiki}"


def undeleted(
    access: AccessState, repository: RepoId, name: RepositoryName, step: Transition
) -> Followed:
    """Like ``repository_edits.undeleted``.
    The caller is an admin of the owner, and so of the wiki."""
    tags = naming.undeleted(access, repository, name, step)
    wiki = trashed_with(access.lists, repository)
    if not wiki:
        return Followed(tags, adopted(access, name))
    own_step = replace(step, previous=access.lists.name_of(wiki))
    try:
        new = RepositoryName.new(f"{name}{WIKI_SUFFIX}")
        tags |= naming.undeleted(access.updated(tags), wiki, new, own_step)
    except NameRefused, NameTaken:
        command = f"gitquorum repo undelete --id {wiki} --as OWNER/NAME"
        return Followed(
            tags,
            (
                (
                    f"the wiki stays in the trash, because it cannot be named {name}{WIKI_SUFFIX}; "
                    f"run: {command}"
                ),
            ),
        )
    return Followed(tags, (f"the wiki {new} was undeleted too",), wiki)


def purged(access: AccessState, repository: RepoId, step: Transition) -> Followed:
    """Like ``repository_edits.deleted``, for a repository in the trash."""
    tags = naming.deleted(access, repository, step)
    wiki = trashed_with(access.lists, repository)
    if not wiki:
        return Followed(tags)
    return Followed(
        tags,
        (f"the wiki stays in the trash; to erase it too, run: gitquorum repo purge --id {wiki}",),
    )


def trashed_with(lists: Lists, repository: RepoId) -> RepoId | None:
    """Returns the id of the wiki that the same write has moved to the trash, if it is still
    there."""
    listing = lists.get(repository)
    if listing is None or listing.state != "trash":
        return None
    wiki = lists.id_of(listing.key + WIKI_SUFFIX)
    for _ in range(NAMESAKES_MAX):
        if (found := lists.get(wiki)) is None:
            break
        if found.state == "trash" and _write_of(found) == _write_of(listing):
            return wiki
        wiki = RepoId(found.follows)
    return None


def _write_of(listing: Listing) -> tuple[int, str] | None:
    return (listing.last.version, listing.last.by) if listing.last else None


def _shown(lists: Lists, name: str) -> str:
    return lists.name_of(lists.id_of(name))
