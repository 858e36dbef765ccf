"""Adds a backup to a folder, and then prunes it.

An attempt saves the cluster (``run.py``), and publishes the manifest. It starts over if another run
or a pruner has changed the bucket meanwhile, or if a file of the previous backup is damaged.

If the cluster has lost history that an earlier backup has, the backup is still made, so that new
pushes are safe too. It lists the earlier backup as the only copy (``losses.py``), and the command
fails.
"""

from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged, file_of
from node.cli.backup.folder.concurrency import Overtaken
from node.cli.backup.folder.keys import save_keys
from node.cli.backup.folder.opening import writing
from node.cli.backup.prune.prune import Pruned, notices, remove_old
from node.cli.backup.prune.retention import Keep, Protected
from node.cli.backup.save.losses import Losses
from node.cli.backup.save.outcome import BackupOutcome, Copied, LackingFile, WhyLacking
from node.cli.backup.save.run import BackupRun
from node.cli.backup.save.succession import Succession, succession_in
from node.cli.backup.source import Source
from node.cli.client.disk_map import TemporaryFileFailed
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.common.crypto.invitations import Welcome
from node.common.ports.errors import BucketFailed
from node.protocol.model.ids import Digest, RepoId

ATTEMPTS_MAX = 8
"""How often a run looks again because another run or a pruner has changed the bucket."""
ALWAYS_PRUNED_MAX = 1000
"""With up to this many repositories, every scheduled run prunes."""


def make_backup(
    url: str,
    where: Path | Destination,
    reporter: Reporter,
    *,
    keep: Keep | None = None,
    keys: Welcome | None = None,
    scheduled: bool = False,
) -> BackupOutcome:
    """Adds a backup to the folder. It is complete only if the outcome's ``check`` passes."""
    with closing(Source(url)) as source, writing(where) as folder:
        outcome = _add(source, folder, reporter, keys, scheduled=scheduled)
        folder.damage.remove_outdated()
        pruned = Pruned()
        prune_error = None
        try:
            if keep and _should_prune(folder, keep, outcome):
                pruned = remove_old(folder, keep)
        except (CommandError, TemporaryFileFailed, BucketFailed) as error:
            prune_error = str(error)
        reasons = dict.fromkeys((*outcome.only_copies, *pruned.protected))
        told = list(notices(folder, reasons, pruned.last_copies))
    return replace(outcome, pruned=pruned, prune_error=prune_error, notices=told)


def _should_prune(folder: BackupSet, keep: Keep, outcome: BackupOutcome) -> bool:
    """Pruning handles every repository, so the schedule of a large cluster does it once a day."""
    backup = outcome.backup
    if backup.unsure:
        return False
    if not backup.scheduled or backup.repository_count <= ALWAYS_PRUNED_MAX:
        return True
    return not keep.was_applied_today(folder, {each.number for each in outcome.only_copies})


def check_destination(url: str, where: Destination, reporter: Reporter) -> int:
    """Returns how many backups are there.
    Raises ``CommandError`` unless this cluster may add more."""
    with closing(Source(url)) as source, writing(where) as folder:
        succession_in(folder, source, reporter)
        folder.check_writable()
        return len(folder.numbers())


def _add(
    source: Source, folder: BackupSet, reporter: Reporter, keys: Welcome | None, *, scheduled: bool
) -> BackupOutcome:
    """A further attempt reuses what has been copied."""
    copied = Copied()
    damage: Damaged | None = None
    for attempt in range(ATTEMPTS_MAX):
        folder.begin()
        try:
            succession = _succession(folder, source, reporter, is_damaged=bool(damage))
            if not attempt:
                folder.check_writable()
            run = BackupRun(source, folder, succession.latest, reporter, copied)
            return _attempt(run, source, folder, succession, keys, scheduled=scheduled)
        except Damaged as error:
            damage = error
            folder.stored.suspected.add(error.file)
            reporter.progress(f"{error}; checking all repositories")
            continue
        except Overtaken:
            pass
        except CommandError:
            if not (folder.store.is_shared and folder.others.has_lost_files()):
                raise
        reporter.progress(f"{folder} has changed meanwhile; checking the repositories again")
    if damage:
        raise CommandError(f"{damage}; run: gitquorum backup verify {folder.quoted}")
    raise CommandError(
        f"no backup was added, because {folder} keeps changing or failing: run it again",
        Exit.UNAVAILABLE,
    )


def _succession(
    folder: BackupSet, source: Source, reporter: Reporter, *, is_damaged: bool
) -> Succession:
    """After news of damage, the previous backup is read as a whole, and nothing is taken from it
    unchecked."""
    if not is_damaged:
        found = succession_in(folder, source, reporter, paged=True)
        checkpoint = found.latest.checkpoint if found.latest else None
        if not found.base or folder.damage.marks.issubset(checkpoint.noted if checkpoint else ()):
            return found
    return succession_in(folder, source, reporter)


def _attempt(
    run: BackupRun,
    source: Source,
    folder: BackupSet,
    succession: Succession,
    keys: Welcome | None,
    *,
    scheduled: bool,
) -> BackupOutcome:
    """Raises ``Damaged`` and ``Overtaken``."""
    keys_file = save_keys(folder, keys) if keys else _inherited_keys(folder, succession.latest)
    made = run.save_cluster()
    losses = Losses(
        source, folder, made, run.never_uploaded, succession, changed=run.changed, lists=run.lists
    )
    only_copies = losses.find()
    made = replace(
        made,
        cluster_id=source.cluster_id,
        only_copies=only_copies,
        lineage=succession.lineage,
        with_keys=bool(keys or keys_file),
        keys_file=keys_file,
        scheduled=scheduled,
    )
    # The tables cannot be read once the folder is closed, and must not fail after the publication.
    names = {key: made.names[key] for key in made.unsure if key in made.names}
    outcome = BackupOutcome(
        destination=folder.destination,
        number=0,
        backup=replace(made, names=names, counted=(made.repository_count, made.contents)),
        copied=run.copied,
        pruned=Pruned(),
        prune_error=None,
        notices=[],
        only_copies=[Protected.of(each) for each in only_copies],
        unfinished=sorted(map(made.key_of, run.unfinished)),
        lacking_files=[
            *_lacking(made, run.incomplete, "unavailable"),
            *_lacking(made, run.never_uploaded, "never uploaded"),
        ],
        incomplete=[run.reference(each) for each in sorted(run.incomplete)],
        unsearched=[run.reference(each) for each in sorted(run.unsearched)],
    )
    return replace(outcome, number=folder.add(made, run.format, base=succession.base))


def _inherited_keys(folder: BackupSet, latest: Backup | None) -> str:
    """A backup without ``--with-keys`` keeps the keys that were saved before, as ``keys.json``
    does."""
    digest = latest.keys_file if latest else ""
    return digest if digest and folder.stored.can_reuse(file_of(digest, "keys")) else ""


def _lacking(
    made: Backup, files: Mapping[RepoId, Mapping[Digest, str | None]], reason: WhyLacking
) -> Iterator[LackingFile]:
    for repository, paths in sorted(files.items()):
        for sha256, path in sorted(paths.items()):
            yield LackingFile(made.key_of(repository), sha256, path, reason)
