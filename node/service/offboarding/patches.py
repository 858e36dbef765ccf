"""Writes a merge patch of any size, in steps that each stay within the limits of one edit, and
changes the credentials of repositories in the trash."""

from collections.abc import Iterator
from functools import partial
from typing import Any

from msgspec.structs import replace

from node.access import parts
from node.access.changes import SettingChange, between
from node.access.edit import CHANGED_BYTES_MAX
from node.access.offboarding.credentials import saved_settings
from node.access.offboarding.effects import Patch, still_applies
from node.access.records import RepositoryRecord, stored, tag_of, with_fields
from node.access.rules import Credential
from node.access.state import AccessState
from node.catalog.repository_edits import Tags, listed
from node.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import RepoId
from node.service.records.access_edits import AccessEdits
from node.service.records.writer import NotWritten

STEP_RECORDS_MAX = 50

_CHANGED = "another request has just changed the same settings: try again"


async def write_in_steps(
    edits: AccessEdits, by: Credential, patch: Patch, basis: AccessState
) -> list[SettingChange]:
    """Each step requires that its entries are still as in ``basis``, so a token that was replaced
    meanwhile is not revoked.

    Raises:
        Busy, NotWritten, and the errors of ``AccessEdits.edit``. Earlier steps stay written.
    """
    changes: list[SettingChange] = []
    for step in _steps(patch, basis):
        done = await edits.apply(by, step, partial(_expect, step, basis))
        if done.outcome is not None and done.outcome.kind is not OutcomeKind.COMMITTED:
            raise NotWritten(done.outcome)
        changes += done.changes
    return changes


def trash_patched(repository: RepoId, fields: Patch, basis: AccessState, now: AccessState) -> Tags:
    """Removes or changes credentials in the saved settings of a repository in the trash. The
    listing is always written, so the write conflicts with an undelete. Raises ``Busy`` unless those
    credentials are still as in ``basis``."""
    listing = now.lists.get(repository)
    settings = saved_settings(now, repository)
    before = saved_settings(basis, repository)
    if listing is None or settings is None:
        raise Busy(_CHANGED)
    for field, changes in fields.items():
        held = getattr(settings, field)
        if any(held.get(label) != getattr(before, field)[label] for label in changes):
            raise Busy(_CHANGED)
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


def _expect(step: Patch, basis: AccessState, now: AccessState) -> None:
    if not still_applies(step, basis, now):
        raise Busy(_CHANGED)


def _steps(patch: Patch, basis: AccessState) -> Iterator[Patch]:
    step: dict[str, Any] = {}
    total = 0
    for name, fields in patch.items():
        found = basis.stored(tag_of(name))
        size = len(found.blob) if found else 0
        if step and (len(step) >= STEP_RECORDS_MAX or total + size > CHANGED_BYTES_MAX // 2):
            yield step
            step = {}
            total = 0
        step[name] = fields
        total += size
    if step:
        yield step
