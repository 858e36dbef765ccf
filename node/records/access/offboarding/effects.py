"""One consequence of a departure, with its remedies.
Every front end shows these sentences as they are."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from shlex import quote
from typing import Any, Literal

from node.common.answers.effects import Fate, Kind
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import Lock
from node.records.access.state import AccessState
from node.records.catalog.backup_schedules import Schedule

Patch = Mapping[str, Any]

HEADINGS: Mapping[Fate, str] = {
    "unusable": "Becomes unusable",
    "survives": "Survives",
    "stops": "Stops",
    "unknown": "Not checked",
}
"""In the order in which they are shown."""
ACCOUNTS_NAMED = 20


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
    schedule: Schedule | None = None
    """A backup schedule, which can be removed or handed over."""
    trashed: RepoId | None = None
    """The ID of a repository in the trash.
    If it is set, the patches apply to the settings that its listing has saved."""
    needs_choice: bool = False
    """Whether the departure is refused until this is revoked or handed over."""
    exposure: str = ""
    """The access that a handover leaves to the person who has created this."""
    obstacle: str = ""
    """What the successor lacks to keep this working."""
    is_kept: bool = False
    """Whether this is the caller's credential, which is handed over to its holder in any case."""

    @property
    def revocable(self) -> bool:
        return bool(self.revocation or self.lock or self.schedule)

    @property
    def transferable(self) -> bool:
        return bool(self.handover or self.schedule)

    @property
    def is_issued(self) -> bool:
        """Whether this is a credential with which another account signs in."""
        return self.kind in ("token", "key") and "/" not in self.record and self.revocable

    def remedy(self, *, revoke: bool, hand_over: bool) -> Literal["revoked", "handed over"] | None:
        """Chooses the remedy. If both are wanted, only what cannot be revoked is handed over."""
        if self.is_kept and (revoke or hand_over):
            return "handed over"
        if revoke and self.revocable:
            return "revoked"
        return "handed over" if hand_over and self.transferable else None


def revocation_costs(issued_to: Iterable[str], *, ends_backups: bool) -> list[str]:
    """Says what revoking costs people other than the leaver, and how to make up for it."""
    accounts = sorted(set(issued_to))
    costs = []
    if accounts:
        named = ", ".join(accounts[:ACCOUNTS_NAMED])
        if len(accounts) > ACCOUNTS_NAMED:
            named += f" and {len(accounts) - ACCOUNTS_NAMED:,} more"
        costs.append(
            f"these accounts lose credentials, and may be locked out: {named}; "
            "to let one in again, a cluster admin or an operator runs: "
            "gitquorum token create NAME --user ACCOUNT --may all"
        )
    if ends_backups:
        costs.append("the backups to the bucket end; to resume them: gitquorum schedule-backup URL")
    return costs


def replacement_advice(token: str, leaver: str) -> str:
    """Tells a cluster admin how to keep access if the token in use comes from the leaver."""
    label = token.partition("/")[2].removesuffix("~")
    return (
        f"your token would be revoked too, because {leaver} created it; first sign in with a new "
        f"one, for example with: gitquorum token rotate {quote(label)} --days 365"
    )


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
