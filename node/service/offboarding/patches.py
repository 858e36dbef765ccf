"""Writes a merge patch of any size, in steps that each stay within the limits of one edit."""

from collections.abc import Iterator
from functools import partial
from typing import Any

from node.common.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.records.access.changes import SettingChange
from node.records.access.edit import CHANGED_BYTES_MAX
from node.records.access.offboarding.effects import Patch, still_applies
from node.records.access.records import tag_of
from node.records.access.rules import Credential
from node.records.access.state import AccessState
from node.service.offboarding.trash import CHANGED
from node.service.records.access_edits import AccessEdits
from node.service.records.writer import NotWritten

STEP_RECORDS_MAX = 50


async def write_in_steps(
    edits: AccessEdits, by: Credential, patch: Patch, basis: AccessState
) -> list[SettingChange]:
    """Each step requires that its entries are still as in ``basis``, so a token that was replaced
    meanwhile is not revoked. The patch must include what was made with the tokens that it revokes.

    Raises:
        Busy, NotWritten, and the errors of ``AccessEdits.edit``. Earlier steps stay written.
    """
    changes: list[SettingChange] = []
    for step in _steps(patch, basis):
        done = await edits.apply(by, step, partial(_expect, step, basis), choice=None)
        if done.outcome is not None and done.outcome.kind is not OutcomeKind.COMMITTED:
            raise NotWritten(done.outcome)
        changes += done.changes
    return changes


def _expect(step: Patch, basis: AccessState, now: AccessState) -> None:
    if not still_applies(step, basis, now):
        raise Busy(CHANGED)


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
