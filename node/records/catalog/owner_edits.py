"""Pure functions that rename an account or a group (N8), in the style of ``repository_edits.py``.

One write moves the owner's record and its webhooks, and leaves a tombstone that leads to the new
name. From then on, decisions treat both names as one, so no later step changes anybody's rights.
Those steps only replace the former name where it remains: in the names of repositories, and in the
records that mention the owner. The rename is unfinished as long as any is left.
"""

from collections.abc import Iterable, Iterator
from itertools import chain, islice

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.records.access import parts
from node.records.access.edit import CHANGED_BYTES_MAX, CHANGED_MAX
from node.records.access.former_names import ROLE_FIELDS, with_names
from node.records.access.hooks.hooks import Hook, short_name
from node.records.access.records import (
    RESERVED,
    Group,
    Record,
    RecordRefused,
    Removed,
    User,
    collections_of,
    decode,
    encode,
    tag_of,
    with_fields,
)
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog import hook_edits
from node.records.catalog.repository_edits import Tags, Unfinished, listed, touched

FORMER_NAMES_MAX = 20
"""Each decision looks up all names of the caller and of its groups."""

_MENTIONS = (Term.MEMBER, Term.GRANTEE, Term.TEAM)


def renamed(access: AccessState, old: str, new: str) -> Tags:
    """Gives an owner a new name, or one of its former names. Returns no tags if that was done
    before. The caller must check that no repository has the new name as its owner. Raises
    ``RecordRefused``."""
    record = access.record(old)
    if access.present_owner(old) == new and isinstance(access.record(new), User | Group):
        return {}
    if isinstance(record, Removed):
        raise RecordRefused(record.refusal(old))
    if not isinstance(record, User | Group):
        raise RecordRefused(f"there is no account or group {old}: check the spelling")
    if new in RESERVED:
        raise RecordRefused(f"the name {new} is reserved: choose another one")
    former = [name for name in access.names_of(old) if name != new]
    if access.stored(tag_of(new)) and access.present_owner(new) != old:
        raise RecordRefused(f"the name {new} is in use, or was used before: choose another one")
    is_own_name = new in access.names_of(old)
    hook = "" if is_own_name else next(access.names(Term.HOOK_OWNER, new), "")
    if hook:
        raise RecordRefused(
            f"the webhook {short_name(hook)} covers {new}: remove it first, or choose another name"
        )
    if len(former) > FORMER_NAMES_MAX:
        raise RecordRefused(
            f"an owner can have {FORMER_NAMES_MAX} former names: choose one of those, "
            f"such as {former[-1]}"
        )
    tombstones = {tag_of(name): encode(Removed(renamed_to=new)) for name in former}
    return {tag_of(new): encode(record), **tombstones, **hook_edits.owner_renamed(access, old, new)}


def mentions(access: AccessState, former: str) -> Iterator[str]:
    """Yields the records that mention a former name. A record may occur more than once."""
    yield from (
        found.name for found in chain.from_iterable(access.find(kind, former) for kind in _MENTIONS)
    )
    for name, _, hook in access.find(Term.HOOK_OWNER, former):
        if isinstance(hook, Hook) and hook_edits.with_present_owners(access, hook) != hook:
            yield name


def mentions_replaced(access: AccessState, former: str) -> Tags:
    """Replaces a former name in as many records as one write may change."""
    if access.present_owner(former) == former:  # the owner has taken this name again
        return {}
    tags: Tags = {}
    size_bytes = 0
    for name in islice(mentions(access, former), CHANGED_MAX):
        record = access.record(name)
        assert record is not None, "a search returns only readable records"
        tags |= parts.tags_of({name: _with_present_name(access, name, record, former)})
        tags |= touched(access.lists, name)
        size_bytes += len(tags[tag_of(name)] or b"")
        if size_bytes > CHANGED_BYTES_MAX:
            break
    return tags


def trash_moved(access: AccessState, repositories: Iterable[RepoId]) -> Tags:
    """Gives repositories in the trash their owner's present name. Their saved settings stay as they
    are. Raises ``Unfinished``."""
    tags: Tags = {}
    for repository in repositories:
        listing = access.lists.get(repository)
        if listing is None or listing.state != "trash":
            continue
        if listing.pending:
            raise Unfinished(repository)
        name = present_name(access, listing.name)
        if name != listing.name:
            tags |= listed(access.lists, repository, replace(listing, name=name))
    return tags


def present_name(access: AccessState, repository: str) -> str:
    """Replaces a former owner in a repository's name."""
    owner, _, name = repository.partition("/")
    present = access.present_owner(owner.lower())
    return repository if present == owner.lower() else f"{present}/{name}"


def _with_present_name(access: AccessState, name: str, record: Record, former: str) -> Record:
    """Reads only two entries of a long field."""
    if isinstance(record, Hook):
        return hook_edits.with_present_owners(access, record)
    present = access.present_owner(former)
    collections = collections_of(record)
    settings = msgspec.to_builtins(with_fields(record, {field: {} for field in collections}))
    after = decode(name, msgspec.json.encode(with_names(settings, access.present_owner)))
    for field, roles in collections.items():
        if field in ROLE_FIELDS and former in roles:
            collections[field] = parts.changed(
                roles, {former: None, present: access.role_among(roles, present)}
            )
    return with_fields(after, collections)
