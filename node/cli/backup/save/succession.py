"""Decides whether a cluster may add to a folder whose last backup is from another cluster.

One cluster at a time writes to a folder. A restored cluster succeeds the present one once it has
taken over, whichever of the folder's clusters it was restored from, also by way of clusters that
never wrote to the folder. Each backup names its cluster's predecessors, so a replaced cluster stays
out even when its own backups have been pruned.

If two clusters have both taken over, the later takeover wins. That compares two clocks, but a wrong
choice loses nothing, because the other cluster's backups stay (``losses.py``).
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime

import msgspec

from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Damaged,
    Lineage,
    OnlyCopy,
    Summary,
    backup_file,
)
from node.cli.backup.folder.notes import Notes
from node.cli.backup.folder.objects import cluster_record
from node.cli.backup.restore.identity import is_from
from node.cli.backup.source import Source
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.restoration import restoration_at
from node.common.answers.recovery import ShownOrigin
from node.records.catalog.restoration import RESTORED, Origin, Restoration, held_back

PREDECESSORS_MAX = 100


@dataclass(frozen=True, slots=True)
class Succession:
    """How a new backup relates to those in the folder."""

    latest: Backup | None = None
    """The newest readable backup, if it is from this cluster."""
    lineage: Lineage | None = None
    """``None`` unless this cluster has taken the folder over."""
    superseded: Sequence[int] = ()
    """In the first run after a takeover, the backups that are newer than the restored one."""
    only_copies: Sequence[OnlyCopy] = ()
    """Those that the newest backup lists, even if its tables are damaged."""
    base: int = 0
    """The number of ``latest``, if its tables are read on demand."""


def earlier_origins(folder: BackupSet, backup: Backup) -> tuple[Origin, ...]:
    """Returns the origins of the saved cluster, for the record of the one that is restored."""
    record = cluster_record(folder, backup, RESTORED)
    return () if record is None else msgspec.json.decode(record, type=Restoration).origins


def succession_in(
    folder: BackupSet, source: Source, reporter: Reporter, *, paged: bool = False
) -> Succession:
    """Raises ``CommandError`` unless this cluster may add a backup. With ``paged``, the newest
    backup's tables are read on demand, so this and later lookups may raise ``Damaged``."""
    number, latest = _latest(folder, reporter, paged=paged)
    if latest is None:
        return Succession()
    if not latest.repository_count or is_from(folder, latest, source):
        return replace(_continuation(folder, source, latest), base=number if latest.is_paged else 0)

    earlier = latest.lineage or Lineage()
    backups = folder.summaries()
    clusters = dict.fromkeys((*earlier.predecessors, *(each.cluster_id for each in backups)))
    if source.cluster_id and source.cluster_id in earlier.predecessors:
        raise _replaced(folder)
    state = restoration_at(source.url)
    origins = [state, *state.get("earlier", ())] if state["backup"] else []
    origin = next((each for each in origins if each["cluster_id"] in clusters), None)
    if not origin:
        raise CommandError(
            f"{folder} has repositories that this cluster never had. A new or different "
            "cluster needs a new folder for its backups. If it has lost data and is not "
            f"restored yet, run: gitquorum restore {folder.quoted}",
            Exit.USAGE,
        )
    if not state["taken_over_at"]:
        raise CommandError(held_back(f"the backups in {folder} are left alone"), Exit.USAGE)
    if source.cluster_id in clusters or _is_later(earlier.taken_over_at, state["taken_over_at"]):
        raise _replaced(folder)

    restored = _restored_among(backups, state)
    lineage = Lineage(tuple(clusters)[-PREDECESSORS_MAX:], restored, state["taken_over_at"])
    superseded = _newer(backups, origin) + _unlisted(folder, latest, restored)
    return Succession(None, lineage, superseded, list(folder.only_copies(latest)))


def _continuation(folder: BackupSet, source: Source, latest: Backup) -> Succession:
    """Release 0.7.0 records no lineage, and lists superseded backups as lost or not at all."""
    only_copies = list(folder.only_copies(latest))
    needs_lineage = not latest.lineage and (only_copies or Notes(folder).superseded())
    state = restoration_at(source.url) if needs_lineage else None
    if not (state and state["taken_over_at"]):
        return Succession(latest, latest.lineage, (), only_copies)
    backups = [each for each in folder.summaries() if each.cluster_id == state["cluster_id"]]
    restored = _restored_among(backups, state)
    lineage = Lineage((state["cluster_id"],), restored, state["taken_over_at"])
    superseded = _newer(backups, state) + _unlisted(folder, latest, restored)
    return Succession(latest, lineage, superseded, only_copies)


def _unlisted(folder: BackupSet, latest: Backup, restored: int) -> list[int]:
    """Returns the superseded backups that release 0.7.0 has dropped from the list."""
    return [] if latest.lineage else sorted(Notes(folder).superseded() - {restored})


def _latest(folder: BackupSet, reporter: Reporter, *, paged: bool) -> tuple[int, Backup | None]:
    """Returns the newest readable backup. If its tables are damaged, it has no repositories, but
    still says whose folder this is."""
    for number in reversed(folder.numbers()):
        try:
            return number, folder.paged(backup_file(number)) if paged else folder.backup(number)
        except Damaged as error:
            if number not in folder.numbers():
                return _latest(folder, reporter, paged=paged)  # it was pruned
            reporter.warning(
                f"{error}; check the folder with: gitquorum backup verify {folder.quoted}"
            )
        with suppress(Damaged):
            manifest = folder.manifest(backup_file(number))
            if manifest.cluster_id:
                return number, manifest
    return 0, None


def _newer(backups: Sequence[Summary], origin: ShownOrigin) -> list[int]:
    """Returns the backups that follow the restored one. Times decide only if that is not here."""
    if _restored_among(backups, origin):
        return [each.number for each in backups if each.number > origin["backup"]]
    return [each.number for each in backups if each.at > origin["backup_at"]]


def _restored_among(backups: Sequence[Summary], origin: ShownOrigin) -> int:
    """Returns 0 if the restored backup has been pruned, or is in another folder."""
    wanted = origin["backup"], origin["backup_at"], origin["cluster_id"]
    is_here = any((each.number, each.at, each.cluster_id) == wanted for each in backups)
    return origin["backup"] if is_here else 0


def _is_later(theirs: str, ours: str) -> bool:
    """A time in the future comes from a wrong clock, and keeps no cluster out."""
    if not theirs:
        return False
    return datetime.fromisoformat(ours) < datetime.fromisoformat(theirs) <= datetime.now(UTC)


def _replaced(folder: BackupSet) -> CommandError:
    return CommandError(
        f"another cluster has taken over the backups in {folder}. "
        "If this one is to stay in use, it needs a new folder or prefix for its backups",
        Exit.USAGE,
    )
