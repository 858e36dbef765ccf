"""One consequence of a departure, with its remedies.
Every front end shows these sentences as they are."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from node.access.state import AccessState
from node.answers.offboarding import Fate, Kind
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import Lock

Patch = Mapping[str, Any]

HEADINGS: Mapping[Fate, str] = {
    "unusable": "Becomes unusable",
    "survives": "Survives",
    "stops": "Stops",
    "unknown": "Not checked",
}
"""In the order in which they are shown."""


@dataclass(frozen=True, slots=True)
class Effect:
    fate: Fate
    kind: Kind
    record: str
    """The account, group, repository or hook that is affected.
    It is empty for the whole cluster."""
    name: str
    """The name of the credential, the pattern of the rule, or the path of the lock.
    It is empty for the record itself."""
    text: str
    command: str = ""
    """The command that revokes only this item."""
    revocation: Patch | None = None
    handover: Patch | None = None
    lock: tuple[RepoId, Lock] | None = None
    """A lock with its repository's ID. Revoking releases it."""
    trashed: RepoId | None = None
    """The ID of a repository in the trash.
    If it is set, the patches apply to the settings that its listing has saved."""
    needs_choice: bool = False
    """Whether the departure is refused until this is revoked or handed over."""
    exposure: str = ""
    """The access that a handover leaves to the person who has created this."""
    obstacle: str = ""
    """What the successor lacks to keep this working."""

    @property
    def revocable(self) -> bool:
        return bool(self.revocation or self.lock)

    def remedy(self, *, revoke: bool, hand_over: bool) -> Literal["revoked", "handed over"] | None:
        """Chooses the remedy. If both are wanted, only what cannot be revoked is handed over."""
        if revoke and self.revocable:
            return "revoked"
        return "handed over" if hand_over and self.handover else None


def joined(patches: Iterable[Patch]) -> dict[str, Any]:
    """Combines merge patches into one. Where they disagree, the later one wins."""
    result: dict[str, Any] = {}
    for patch in patches:
        for key, value in patch.items():
            both = isinstance(value, Mapping) and isinstance(result.get(key), Mapping)
            result[key] = joined((result[key], value)) if both else value
    return result


def still_applies(patch: Patch, before: AccessState, now: AccessState) -> bool:
    """Whether the entries that a patch changes are as they were when it was made.
    Other entries may have changed."""

    def entries(access: AccessState, name: str, fields: Patch | None) -> object:
        record = access.record(name)
        if fields is None or access.hook(name):
            return record
        return [
            getattr(record, field, {}).get(key) for field, keys in fields.items() for key in keys
        ]

    return all(
        entries(before, name, fields) == entries(now, name, fields)
        for name, fields in patch.items()
    )
