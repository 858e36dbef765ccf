"""Writes a merge patch of any size, in steps that each stay within the limits of one edit."""

from collections.abc import Iterator
from functools import partial
from typing import Any

from node.access.departure.effects import Patch, still_applies
from node.access.edit import CHANGED_BYTES_MAX
from node.access.records import tag_of
from node.access.rules import Credential
from node.access.snapshot import Snapshot
from node.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.service.admin.access_edits import AccessEdits
from node.service.admin.lists import NotWritten

STEP_RECORDS_MAX = 50


async def write_in_steps(edits: AccessEdits, by: Credential, patch: Patch, basis: Snapshot) -> None:
    """Each step requires that its entries are still as in ``basis``, so a token that was replaced meanwhile is not revoked.

    Raises:
        Busy, NotWritten, and the errors of ``AccessEdits.edit``. Earlier steps stay written.
    """
    for step in _steps(patch, basis):
        outcome = await edits.edit(by, step, partial(_expect, step, basis))
        if outcome is not None and outcome.kind is not OutcomeKind.COMMITTED:
            raise NotWritten(outcome)


def _expect(step: Patch, basis: Snapshot, now: Snapshot) -> None:
    if not still_applies(step, basis, now):
        raise Busy("another request has just changed the same settings: try again")


def _steps(patch: Patch, basis: Snapshot) -> Iterator[Patch]:
    step: dict[str, Any] = {}
    total = 0
    for name, fields in patch.items():
        size = len(stored.blob) if (stored := basis.stored(tag_of(name))) else 0
        if step and (len(step) >= STEP_RECORDS_MAX or total + size > CHANGED_BYTES_MAX // 2):
            yield step
            step, total = {}, 0
        step[name], total = fields, total + size
    if step:
        yield step
