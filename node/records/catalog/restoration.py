"""The cluster record that says that this cluster was restored from another cluster's backup, and
whether it has taken over from that cluster.

A restore cannot tell a rehearsal from a recovery. Until an operator says that the cluster has taken
over, it leaves alone what the other cluster may still be using.

The record also lets a second run finish what the first began. It says whether the restore has
finished, and it changes in each write of restored accounts, so the history tells those from
accounts that only have the same names.
"""

import msgspec

from node.protocol.model.ids import RefName
from node.records.catalog.repositories import Lists, cluster_tag

RESTORED = "restored"
RESTORED_TAG = cluster_tag(RESTORED)
TAKE_OVER = "gitquorum take-over"
ORIGINS_MAX = 20


class Origin(msgspec.Struct, frozen=True):
    """The backup from which a cluster was restored."""

    cluster_id: str
    backup: int
    backup_at: str


class Run(msgspec.Struct, frozen=True):
    """The progress of the restore of one backup."""

    chosen: bool = False
    """Whether the operator has named the backup. Otherwise it was the last one."""
    follows_another: bool = False
    """Whether an earlier run has used another backup, whose rights may still be there."""
    finished: bool = False


class Restoration(msgspec.Struct, frozen=True, omit_defaults=True):
    """``setup --restore`` writes this record before it reads the backup, so every field has a
    default."""

    cluster_id: str = ""
    """The ID of the cluster that was backed up. Backups before release 0.3.0 have none."""
    backup: int = 0
    backup_at: str = ""
    with_settings: bool = False
    """Whether the nodes' settings are the other cluster's too. No operator has then chosen
    ``hook_targets`` for this cluster."""
    taken_over_at_ms: int = 0
    earlier: tuple[Origin, ...] = ()
    """If the saved cluster had been restored too, its origin, then the origin of that cluster, and
    so on."""
    run: Run | None = None
    """``None`` if a release before 0.9.0 began the restore."""
    writes: int = 0
    """The number of writes that have restored accounts and rights."""
    credentials_revoked: bool = False
    """Whether an admin has revoked everybody's credentials since the restore began. Those that it
    has yet to write then count as revoked too."""

    @property
    def origins(self) -> tuple[Origin, ...]:
        own = Origin(self.cluster_id, self.backup, self.backup_at)
        return (own, *self.earlier)[:ORIGINS_MAX] if self.backup else ()


def restoration_of(lists: Lists) -> Restoration | None:
    record = lists.cluster.get(RESTORED)
    return None if record is None else msgspec.json.decode(record, type=Restoration)


def awaits_takeover(lists: Lists) -> bool:
    """Whether the cluster was restored from another cluster's backup, and has not taken over."""
    restoration = restoration_of(lists)
    return restoration is not None and not restoration.taken_over_at_ms


def has_taken_over(lists: Lists) -> bool:
    """A missing record is no takeover, because ``setup`` starts the node before it writes one."""
    restoration = restoration_of(lists)
    return bool(restoration and restoration.taken_over_at_ms)


def holds_webhooks(lists: Lists) -> bool:
    """Whether events must wait, because their receivers may be serving the other cluster."""
    restoration = restoration_of(lists)
    return bool(restoration and restoration.with_settings and not restoration.taken_over_at_ms)


def held_back(what: str) -> str:
    """Explains why something, such as "events wait", lasts until the takeover."""
    return (
        f"{what}, because this cluster was restored from a backup and has not taken over; "
        f"if the original cluster is gone for good, run: {TAKE_OVER}"
    )


def begun(lists: Lists, restoration: Restoration) -> dict[str, bytes]:
    """Records a restore. A repeated one keeps what is known, and never undoes a takeover."""
    present = restoration_of(lists)
    if restoration.credentials_revoked:
        return _revoked(present)
    if restoration.run and restoration.run.finished:
        return _finished(present, restoration)
    if present and present.taken_over_at_ms and present.backup:
        return {}
    known = msgspec.to_builtins(present or Restoration()) | msgspec.to_builtins(restoration)
    if restoration.backup:
        known["earlier"] = restoration.earlier
    merged = msgspec.convert(known, Restoration)
    return {} if merged == present else {RESTORED: msgspec.json.encode(merged)}


def _revoked(present: Restoration | None) -> dict[str, bytes]:
    if present is None or present.credentials_revoked:
        return {}
    revoked = msgspec.structs.replace(present, credentials_revoked=True)
    return {RESTORED: msgspec.json.encode(revoked)}


def _finished(present: Restoration | None, ended: Restoration) -> dict[str, bytes]:
    """Another backup may have been recorded since the run began."""
    if not (present and present.run) or present.origins[:1] != ended.origins[:1]:
        return {}
    finished = msgspec.structs.replace(present, run=ended.run)
    return {} if finished == present else {RESTORED: msgspec.json.encode(finished)}


def marked(lists: Lists) -> dict[RefName, bytes]:
    """Returns the tag that marks a write of accounts and rights as part of the restore."""
    present = restoration_of(lists)
    if present is None or present.run is None:
        return {}
    counted = msgspec.structs.replace(present, writes=present.writes + 1)
    return {RESTORED_TAG: msgspec.json.encode(counted)}


def taken_over(lists: Lists, now_ms: int) -> dict[str, bytes]:
    present = restoration_of(lists)
    if present is None or present.taken_over_at_ms:
        return {}
    ended = msgspec.structs.replace(present, taken_over_at_ms=max(now_ms, 1))
    return {RESTORED: msgspec.json.encode(ended)}
