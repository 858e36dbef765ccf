"""Notes on a committed change: sentences that tell the caller what has happened to a wiki
(``catalog/wiki_edits.py``), and the changes of rights in a transfer."""

from collections.abc import Sequence
from dataclasses import dataclass, fields

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.records.access.changes import SettingChange

NOTES_MAX = 20


@dataclass(frozen=True, slots=True)
class _Noted(Outcome):
    """An outcome on its way to a front end. It is never sent to another node."""

    notes: tuple[str, ...] = ()
    changes: tuple[SettingChange, ...] = ()


def with_notes(
    outcome: Outcome, notes: Sequence[str], changes: Sequence[SettingChange] = ()
) -> Outcome:
    if not (notes or changes) or outcome.kind is not OutcomeKind.COMMITTED:
        return outcome
    rest = (
        [f"{len(notes) - NOTES_MAX} more notes on wikis are omitted"]
        if len(notes) > NOTES_MAX
        else []
    )
    return _Noted(
        **{each.name: getattr(outcome, each.name) for each in fields(Outcome)},
        notes=(*notes[:NOTES_MAX], *rest),
        changes=tuple(changes),
    )


def notes_of(outcome: Outcome | None) -> list[str]:
    return list(outcome.notes) if isinstance(outcome, _Noted) else []


def changes_in(outcome: Outcome | None) -> Sequence[SettingChange]:
    return outcome.changes if isinstance(outcome, _Noted) else ()
