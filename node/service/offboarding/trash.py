"""Finds and changes the credentials of repositories in the trash."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from node.cluster.peers.catalog import Catalog
from node.common.ports.errors import Busy
from node.protocol.model.ids import RepoId
from node.records.access import parts
from node.records.access.changes import SettingChange, between
from node.records.access.offboarding.credentials import saved_settings
from node.records.access.offboarding.effects import Patch
from node.records.access.records import RepositoryRecord, stored, tag_of, with_fields
from node.records.access.state import AccessState
from node.records.catalog.index import Kind
from node.records.catalog.repository_edits import Tags, listed

FOUND_MAX = 1000
CHANGED = "another request has just changed the same settings: try again"


def search_trash(catalog: Catalog, kind: Kind, texts: Sequence[str], after: str) -> list[RepoId]:
    """Returns at least ``FOUND_MAX`` matching repositories, unless there are no more."""
    found = {key for text in texts for key in catalog.index.having(kind, text, after, FOUND_MAX)}
    return sorted(found)


def trash_patched(repository: RepoId, fields: Patch, basis: AccessState, now: AccessState) -> Tags:
    """Removes or changes credentials in the saved settings of a repository in the trash. The
    listing is always written, so the write conflicts with an undelete. Raises ``Busy`` unless those
    credentials are still as in ``basis``."""
    listing = now.lists.get(repository)
    settings = saved_settings(now, repository)
    before = saved_settings(basis, repository)
    if listing is None or settings is None:
        raise Busy(CHANGED)
    for field, changes in fields.items():
        held = getattr(settings, field)
        if any(held.get(label) != getattr(before, field)[label] for label in changes):
            raise Busy(CHANGED)
    settings = _patched(settings, fields)
    entries = parts.tags_of({listing.key: settings})
    del entries[tag_of(listing.key)]  # that record belongs to whichever repository has the name now
    return entries | listed(now.lists, repository, replace(listing, settings=stored(settings)))


def trash_changes(
    access: AccessState, repository: RepoId, fields: Patch
) -> Iterator[SettingChange]:
    """Lists what ``trash_patched`` changes."""
    before = saved_settings(access, repository)
    if before:
        yield from between(
            access.lists.name_of(repository).lower(), before, _patched(before, fields), repository
        )


def _patched(settings: RepositoryRecord, fields: Patch) -> RepositoryRecord:
    for field, changes in fields.items():
        held = getattr(settings, field)
        new = {
            label: change and replace(held[label], **change) for label, change in changes.items()
        }
        settings = with_fields(settings, {field: parts.changed(held, new)})
    return settings
