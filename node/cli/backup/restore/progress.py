"""Reads and writes a new cluster's record of the backup that is being restored to it
(``catalog/restoration.py``). If a release before 0.9.0 began the restore, it has no ``run``."""

from contextlib import suppress

from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged, backup_file
from node.cli.backup.restore.rights import Rights
from node.cli.backup.save.succession import earlier_origins
from node.cli.backup.source import Source
from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent
from node.cli.client.restoration import record_restoration, restoration_at
from node.common.answers.recovery import RestorationState
from node.records.catalog.restoration import Restoration, Run


def number_to_finish(source: Source, folder: BackupSet) -> int | None:
    """Returns the backup with which an unfinished restore of "the last backup" has begun. Once the
    cluster has added a backup of its own, that one comes first."""
    state = restoration_at(source.url)
    run = state.get("run")
    if not run or run["finished"] or run["chosen"]:
        return None
    with suppress(Damaged):
        last = folder.manifest(backup_file(folder.numbers()[-1]))
        if state["taken_over_at"] and last.cluster_id == source.cluster_id:
            return None
    with suppress(Damaged):
        if is_recorded(state, state["backup"], folder.manifest(backup_file(state["backup"]))):
            return state["backup"]
    return None


def is_unfinished(source: Source, number: int | None) -> bool:
    """Whether a restore of this backup, or of any if ``number`` is ``None``, has yet to finish."""
    state = restoration_at(source.url)
    run = state.get("run")
    return bool(run and not run["finished"] and number in (None, state["backup"]))


def is_recorded(state: RestorationState, number: int, backup: Backup) -> bool:
    """The time alone does not decide, because two backups may begin in the same second."""
    if state["backup"] != number:
        return False
    return (state["cluster_id"], state["backup_at"]) == (backup.cluster_id, backup.at)


def follows_another(state: RestorationState | None, number: int, backup: Backup) -> bool:
    """Whether the cluster may have rights from another backup of the same cluster."""
    if state is None or not state["backup"] or state["cluster_id"] != backup.cluster_id:
        return False
    run = state.get("run")
    return not is_recorded(state, number, backup) or bool(run and run["follows_another"])


def record_start(number: int, rights: Rights, *, chosen: bool) -> RestorationState:
    """Holds a new cluster back before anything is restored to it, because this may be a rehearsal.
    Returns the record."""
    url = rights.source.url
    backup = rights.backup
    state = restoration_at(url)
    if rights.same_cluster or is_recorded(state, number, backup):
        return state
    awaits_takeover = state["awaits_takeover"]
    is_first = not state["backup"]
    has_run = "run" in state
    is_announced = awaits_takeover and is_first  # by setup
    is_switch = awaits_takeover and has_run and follows_another(state, number, backup)
    if not (is_announced or is_switch or rights.replaces_another):
        return state

    run = None
    # What a restore without a run has written is not marked, so it never gets one.
    if has_run or is_first:
        run = Run(chosen=chosen, follows_another=is_switch)
    earlier = earlier_origins(rights.folder, backup)
    restoration = Restoration(backup.cluster_id, number, backup.at, earlier=earlier, run=run)
    record_restoration(url, restoration)
    return restoration_at(url)


def record_end(source: Source, state: RestorationState, reporter: Reporter) -> None:
    """The report has been delivered, and stays true if this write fails."""
    run = Run(finished=True)
    ended = Restoration(state["cluster_id"], state["backup"], state["backup_at"], run=run)
    try:
        record_restoration(source.url, ended, failed="the end of the restore is not recorded")
    except (CommandError, NodeSilent) as error:
        reporter.warning(f"{error}; run the command again")
