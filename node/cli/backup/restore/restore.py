"""Creates the repositories that a cluster lacks (``rebuild.py``), and then restores the accounts.
The result lists everything that was left out, and the command fails if the backup has changes that
the cluster still lacks.

Without ``--number``, the last backup is not the only one that counts. A nightly backup may have run
since a loss, or since an interrupted restore, so the command also finishes such a restore, and
restores the only copies that the last backup lists. On a new cluster, it finishes the backup that
the cluster has recorded, and only mentions a newer one (``progress.py``).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from itertools import filterfalse, islice
from pathlib import Path

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import (
    UNPAGED_FORMAT,
    Backup,
    BackupSet,
    Damaged,
    OnlyCopy,
    is_system,
)
from node.cli.backup.folder.choice import number_at
from node.cli.backup.folder.notes import Notes
from node.cli.backup.folder.opening import reading
from node.cli.backup.restore import progress
from node.cli.backup.restore.history import ClusterHistory
from node.cli.backup.restore.identity import CONTINUING, RepositoryMatcher, is_from
from node.cli.backup.restore.later_backups import LaterBackups
from node.cli.backup.restore.owners import Owners
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.backup.restore.report import Order, Report
from node.cli.backup.restore.restored import RestoredRepositories
from node.cli.backup.restore.rights import Rights
from node.cli.backup.restore.schedule import missing_schedule, restore_schedule
from node.cli.backup.restore.write_back import write_back
from node.cli.backup.source import Source
from node.cli.client import copies as listing
from node.cli.client.disk_map import disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.records import repository_key
from node.cli.client.repositories import SELFCHECK_REPOSITORY, repository_name
from node.cli.client.rest import linearizable_reads
from node.cli.client.restoration import restoration_at
from node.cli.client.times import GivenTime
from node.cli.client.writes import Ask
from node.common.ports.errors import BucketFailed
from node.protocol.features import Feature
from node.protocol.levels import LOWEST
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.access.removals import Removal, Review


@contextmanager
def restoring(
    url: str,
    path: Path | Destination,
    reporter: Reporter,
    *,
    number: int | None = None,
    at: GivenTime | None = None,
    only: Sequence[str] = (),
    new_name: str | None = None,
    trust_names: bool = False,
    accounts: bool = False,
    reopen: bool = False,
    review: Review = lambda _: None,
    consent: Ask = lambda _: None,
) -> Iterator[Report]:
    """Restores a backup, and yields the report. Everything is restored only if its ``check``
    passes.

    The restore counts as interrupted until the block ends normally. Deliver the report there, so
    that a rerun repeats it if it was lost.
    """
    if new_name is not None and len(only) != 1:
        raise CommandError("--as needs exactly one repository: add --only OWNER/REPO", Exit.USAGE)
    if new_name is not None and repository_name(new_name).key == ACCESS_REPOSITORY.key:
        raise CommandError(
            f"{ACCESS_REPOSITORY} is reserved: choose another name for --as", Exit.USAGE
        )
    if at and number:
        raise CommandError("--at and --number cannot be used together", Exit.USAGE)
    if accounts and only:
        raise CommandError("--accounts restores no repository: omit --only", Exit.USAGE)
    names = tuple(sorted(set(map(repository_key, only))))
    with linearizable_reads(), reading(path) as folder, closing(Source(url)) as source:
        folder.stored.salvages = True
        if at:
            number = number_at(folder, at, reporter)
        last = folder.numbers()[-1]
        begun = None if number or only or accounts else progress.number_to_finish(source, folder)
        order = Order(number or begun or last, names, new_name or "", trust_names, accounts, reopen)
        if order.number not in folder.numbers():
            raise CommandError(
                f"{path} has no backup {number}; see: gitquorum backup list {folder.quoted}",
                Exit.NOT_FOUND,
            )
        run = RestoreRun(
            source, folder, order, reporter, review, consent, any_backup=number is None
        )
        with run.unreported:
            if accounts:
                run.write_back(order)
            else:
                run.restore_cluster(order)
            if begun and begun != last:
                run.mention_newer(order)
            yield run.report
            run.record_end()


class RestoreRun:
    """One restore in progress.
    With ``any_backup``, it may also restore from earlier backups than the ordered one."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        order: Order,
        reporter: Reporter,
        review: Review,
        consent: Ask,
        *,
        any_backup: bool,
    ) -> None:
        self.report = Report(order.number)
        self.unreported = ExitStack()
        """Holds the notes that mark this restore as interrupted.
        It counts as such until it has reported what it left out."""
        self._source = source
        self._folder = folder
        self._reporter = reporter
        self._review = review
        self._consent = consent
        self._any_backup = any_backup
        self._identity = RepositoryMatcher(source, folder)
        continues = not (order.only or order.accounts) and progress.is_unfinished(
            source, None if any_backup else order.number
        )
        self._restored = RestoredRepositories(
            source, folder, self._identity, order.only, with_deleted=continues
        )
        self._later = None if order.reopen else LaterBackups(source, folder, reporter)
        self._notes = Notes(folder)
        self._announced: set[int] = set()
        self._is_whole = False
        """Whether the operator has asked for everything. Single repositories may still come from
        earlier backups."""
        self._covers_recorded = False
        """Whether this run has covered the backup that the cluster's record names."""

    def restore_cluster(self, order: Order) -> None:
        self._is_whole = not order.only
        request = self._source.cluster_id, order.new_name, *order.only
        resumed = self._resume(order, request) if self._any_backup else []
        if resumed and order.new_name:
            return
        rights = self._open(order)
        backup = rights.backup
        asked = order
        order = order.translated(rights.owners)
        now = rights.owners.repository
        copies = self._folder.only_copies(backup) if self._any_backup and not order.new_name else ()
        wanted = [
            each
            for each in copies
            if each.reason != "unverified" and (not order.only or now(each.name) in order.only)
        ]
        self.report.reserved.update(now(each.name) for each in wanted)
        absent = set(order.only).difference(
            rights.saved.name_of(key) for key in backup.repositories if key != ACCESS_REPOSITORY.key
        )
        elsewhere = {now(each.name) for each in wanted} - {ACCESS_REPOSITORY.key}
        nowhere = absent - elsewhere
        if nowhere and not resumed:
            raise self._absent(order, min(nowhere), rights.owners)

        if not order.only:
            self.report.restoration = progress.record_start(
                order.number, rights, chosen=not self._any_backup
            )
            self._covers_recorded = progress.is_recorded(
                self.report.restoration, order.number, backup
            )
            self._restore_schedule(backup)
        self._note(asked, request)
        is_second = progress.follows_another(self.report.restoration, order.number, backup)
        if not order.only:
            self.report.withdrawn = rights.withdraw(
                self._review_withdrawal, is_second=is_second, spared=elsewhere
            )
        self._restore(order, rights, skip=absent)
        trust_names = order.trust_names or rights.has_saved_names
        self._restore_only_copies(replace(order, trust_names=trust_names), wanted)
        if self._any_backup and self._is_whole and backup.lineage:
            self._finish_rights(replace(order, number=backup.lineage.restored), wanted)

        if not (order.only or self.report.has_outage):
            self._restore_history(rights)

        for number in resumed:
            self._list_omissions(replace(order, number=number))
        if not order.only:
            self._compare_accounts(order.number, rights)
            if is_second and not rights.same_cluster:
                self.report.surplus = rights.surplus()
            if self._any_backup:
                self.report.left_out += self._only_in_earlier(order, backup, rights.owners)

    def _restore_history(self, rights: Rights) -> None:
        """Only a cluster that replaces the saved one gets its history. The saved cluster itself
        gets back any files of its own former history that it has lost."""
        state = self.report.restoration
        history = ClusterHistory(self._source.url, self._folder, rights.backup, self._reporter)
        if state and progress.is_recorded(state, self.report.number, rights.backup):
            history.restore(may_replace=state["awaits_takeover"])
        elif rights.same_cluster:
            history.send_former()
        for problem in history.damage:
            self.report.lose_history("the cluster", problem)

    def mention_newer(self, order: Order) -> None:
        """Says that the run has finished an earlier backup than the last one."""
        newer = replace(order, number=self._folder.numbers()[-1])
        overwrite = replace(newer, trust_names=True, accounts=True)
        self.report.left_out.append(
            f"backup {newer.number}, which is newer than the one that this restore began with, so "
            "access that was revoked in between may work; to use it, run: "
            f"{overwrite.command(self._folder)}; then: {newer.command(self._folder)}"
        )

    def record_end(self) -> None:
        state = self.report.restoration
        run = state.get("run") if state else None
        is_due = run and not run["finished"] and self._covers_recorded
        if state and is_due and self.report.is_finished:
            progress.record_end(self._source, state, self._reporter)

    def _review_withdrawal(self, rights: list[str]) -> None:
        """After the takeover, people may depend on what the earlier restore has written."""
        state = self.report.restoration
        if state and not state["awaits_takeover"]:
            self._review(Removal(f"withdraw {each}") for each in rights)

    def _restore_schedule(self, backup: Backup) -> None:
        """It precedes the repositories, because a takeover may follow an interrupted restore."""
        state = self.report.restoration
        if not (state and state["backup"] and state["cluster_id"] == backup.cluster_id):
            return
        url = self._source.url
        if state["awaits_takeover"]:
            self.report.left_out += restore_schedule(url, self._folder, backup, self._reporter)
        else:
            self.report.left_out += missing_schedule(url, self._folder, backup)

    def _resume(self, order: Order, request: Sequence[str]) -> list[int]:
        """Finishes the same request from the earlier backups that it began with. Returns their
        numbers. On the cluster that was backed up, the repositories of the last backup are left to
        that one, because it is newer."""
        interrupted = self._notes.interrupted(request).keys() & self._folder.numbers()
        numbers = sorted(interrupted - {order.number})
        state = restoration_at(self._source.url) if numbers and not order.only else None
        if state and "run" in state and state["backup"] == order.number:
            for number in numbers:  # the operator has turned to another backup since
                self._note(replace(order, number=number), request)
            return []
        for number in numbers:
            self._reporter.progress(f"finishing the interrupted restore of backup {number}")
            rights = self._open(order)
            last = rights.backup
            earlier = replace(order, number=number)
            newer = last.repositories if rights.same_cluster and not order.new_name else ()
            self._note(earlier, request)
            self._from(earlier, skip=map(last.key_of, newer))
        return numbers

    def _note(self, order: Order, request: Sequence[str]) -> None:
        """A rehearsal leaves no note in a bucket. If it was abandoned, the note would keep the
        original cluster from pruning that backup."""
        state = self.report.restoration
        if self._folder.store.is_shared and state and state["awaits_takeover"]:
            return
        note = self._notes.restoring(
            order.number, request, order.command(self._folder), chosen=not self._any_backup
        )
        self.unreported.enter_context(note)

    def _list_omissions(self, order: Order) -> None:
        """Lists what an interrupted restore has left out of the repositories that it had already
        restored."""
        rights = self._open(order)
        order = order.translated(rights.owners)
        rebuild = self._rebuild(order, rights, finish=None)
        rebuild.find_own()
        self.report.left_out += rebuild.relations()
        self.report.left_out += rights.left_out(rebuild.own.keys(), accounts=False)

    def _restore_only_copies(self, order: Order, copies: Sequence[OnlyCopy]) -> None:
        for number in sorted({each.number for each in copies}, reverse=True):
            own = [each for each in copies if each.number == number]
            lacking = frozenset(each.name for each in own if each.reason == "large files")
            earlier = replace(
                order, number=number, only=tuple(each.name for each in own), lacking_files=lacking
            )
            rights = self._from(earlier, skip=[ACCESS_REPOSITORY.key])
            if not order.only:
                self._compare_accounts(number, rights)
                if (
                    ACCESS_REPOSITORY.key in earlier.only
                    and rights.comparison.relation(number) == "other"
                ):
                    command = Order(number, trust_names=True, accounts=True).command(self._folder)
                    self.report.left_out.append(
                        "the accounts and rights that a rollback had lost, so revoked access may "
                        f"work again; to overwrite this cluster's with those of backup {number}, "
                        f"run: {command}"
                    )

    def _finish_rights(self, order: Order, copies: Sequence[OnlyCopy]) -> None:
        """A takeover and the cluster's own first backup may follow an interrupted restore. That
        backup has the repositories that were restored by then, but perhaps not their rights."""
        report = self.report
        state = report.restoration
        is_origin = state and state["backup"] == order.number
        if not is_origin or order.number not in self._folder.numbers():
            return
        try:
            rights = self._open(order)
        except (BucketFailed, CommandError) as error:  # the operator has not asked for this backup
            self._reporter.warning(
                f"cannot check that the rights of backup {order.number} were all restored: {error}"
            )
            return
        if not rights.continues:
            return
        self._covers_recorded = True

        rebuild = self._rebuild(order, rights, finish=None)
        rebuild.find_own()
        for name in report.failed:
            rebuild.own.pop(RepoId(name), None)
        summary = self._restore_rights(order, rebuild, rights, other="")
        lacked_repositories = any(each.number == order.number for each in copies)
        if rights.has_written:
            report.rights = f"{report.rights}; then {summary}" if lacked_repositories else summary
        # Otherwise, the restore had ended, and has already reported what it withheld.
        if lacked_repositories or rights.has_written:
            self._report_withheld(order.number, rights)

    def write_back(self, order: Order) -> None:
        """Replaces the cluster's accounts and rights with the saved ones."""
        rights = self._open(order)
        is_own = is_from(self._folder, rights.backup, self._source)
        if not (order.trust_names or is_own):
            raise CommandError(
                "the backup is from another cluster, whose names may mean others: "
                "add --trust-names",
                Exit.USAGE,
            )
        self.report.rights = write_back(rights, self._review, self._consent, is_own=is_own)
        self._report_withheld(order.number, rights)
        self._report_closed(order.number, rights)
        found = self._source.snapshot(ACCESS_REPOSITORY.key)
        if found:
            self._notes.wrote_accounts(order.number, found[0].position)
        self.report.left_out += rights.left_out(set(), accounts=True)

    def _report_closed(self, number: int, rights: Rights) -> None:
        if number == self.report.number:
            self.report.kept_closed = rights.kept_closed()
            order = Order(number, trust_names=True, accounts=True, reopen=True)
            self.report.reopening = order.command(self._folder)

    def _report_withheld(self, number: int, rights: Rights) -> None:
        names = rights.comparison.withheld()
        if names:
            self.report.unconfirmed_rights.update(names)
            order = Order(number, trust_names=True, accounts=True)
            self.report.commands.append(order.command(self._folder))

    def _open(self, order: Order) -> Rights:
        moved = (order.only[0], order.new_name.lower()) if order.new_name else None
        try:
            backup = self._folder.backup(order.number)
            self._check_level(order.number, backup)
            closed = self._later.closed(order, backup) if self._later else None
            return Rights(
                self._source,
                self._folder,
                backup,
                self._identity,
                closed=closed,
                restored=self._restored,
                trust_names=order.trust_names,
                moved=moved,
                writes_back=order.accounts,
            )
        except (Damaged, RecordRefused) as error:
            raise CommandError(
                f"backup {order.number} is not restored: {error}; choose another one with --number"
            ) from error

    def _check_level(self, number: int, backup: Backup) -> None:
        """A backup of format 8 may have refs and records that the previous release misreads."""
        if backup.roots and self._source.format == UNPAGED_FORMAT:
            raise CommandError(Feature.INCREMENTAL_BACKUPS.refusal(f"backup {number}", LOWEST))

    def _from(self, order: Order, skip: Iterable[str] = ()) -> Rights:
        rights = self._open(order)
        self._restore(order, rights, skip)
        return rights

    def _rebuild(
        self, order: Order, rights: Rights, finish: Callable[[Order], object] | None
    ) -> Rebuild:
        return Rebuild(order, rights, self.report, self._reporter, finish, self._consent)

    def _restore(self, order: Order, rights: Rights, skip: Iterable[str]) -> None:
        backup = rights.backup
        report = self.report
        finish = self._from if self._any_backup else None
        order = order.translated(rights.owners)
        skipped = disk_set(map(rights.owners.repository, skip))
        rebuild = self._rebuild(order, rights, finish)

        if order.number not in self._announced:
            self._announced.add(order.number)
            self._reporter.progress(f"restoring backup {order.number} of {backup.at}")
            for name in map(backup.key_of, backup.missed):
                self._reporter.warning(
                    f"this backup missed {name}: it holds an older state of that repository, "
                    "or none"
                )
        names = map(RepoId, order.only) if order.only else filterfalse(is_system, rebuild.ids)
        rebuild.all(disk_set(name for name in names if name not in skipped and name in rebuild.ids))
        if report.failed and not rights.by_operator:
            self._reporter.progress(
                "pre_receive and the limits on size apply to an admin's token; "
                "if one has refused a repository, run the restore on a node's machine"
            )
        if order.only and not (self._is_whole and rights.continues):
            report.rights = report.rights or "accounts and grants are not restored with --only"
        elif report.has_outage and rights.is_new and not self._any_backup:
            # The operator may still turn to a later backup, in which some tokens are revoked.
            report.rights = "accounts and grants are not restored yet: run the command again"
        else:
            other = rebuild.other()
            report.rights = self._restore_rights(order, rebuild, rights, other)
            if rights.gets_records(other):
                self._report_withheld(order.number, rights)
                self._report_closed(order.number, rights)
        report.left_out += rebuild.relations()
        report.left_out += rights.left_out(rebuild.own.keys(), accounts=not order.only)
        if not order.only:
            reserved = [
                name
                for name in rebuild.ids
                if is_system(name) and name not in (ACCESS_REPOSITORY.key, SELFCHECK_REPOSITORY)
            ]
            report.left_out += (
                f"{name}: its owner's name is reserved; restore it with --only {name}"
                for name in reserved
            )
            unread = (backup.key_of(key) for key in backup.missed if key not in backup.repositories)
            report.left_out += (f"{name}: the backup could not read it" for name in unread)
        if report.restored:
            report.left_out.append(
                "the push history and the reflog: a restored repository starts new ones"
            )
        for old, new in rights.follow_renames(rebuild.own, self._consent):
            self._reporter.warning(
                f"{old} was renamed to {new} during the restore, "
                "and the restored repositories have followed"
            )

    def _restore_rights(self, order: Order, rebuild: Rebuild, rights: Rights, other: str) -> str:
        """Returns a summary."""
        report = self.report
        summary = rights.restore(rebuild.own.keys(), other)
        if rights.namesakes:
            report.namesakes |= rights.namesakes
            report.commands.append(Order(order.number, trust_names=True).command(self._folder))
        return summary

    def _compare_accounts(self, number: int, rights: Rights) -> None:
        """Reports the accounts and rights that this cluster has lost in a rollback."""
        if ACCESS_REPOSITORY.key in self.report.failed:
            return
        relation = rights.comparison.relation(number)
        if relation in CONTINUING or relation == "other":
            return

        command = Order(number, accounts=True).command(self._folder)
        state = "it is behind" if relation == "behind" else "it has diverged from"
        problem = (
            f"{state} backup {number}, so revoked access may work again; "
            f"overwrite the accounts and rights with the saved ones: {command}"
        )
        self.report.compared[ACCESS_REPOSITORY.key] = relation
        self.report.commands.append(command)
        self.report.failed[ACCESS_REPOSITORY.key] = problem
        self._reporter.warning(f"{ACCESS_REPOSITORY} is not restored: {problem}")

    def _absent(self, order: Order, name: str, owners: Owners) -> CommandError:
        """Suggests the newest backup that has the name, or else the repository that the name leads
        to."""
        advice = "check the name and --number"
        ids = [each.id for each in listing.copies(self._source.url, name=name)]
        for number, backup in self._folder.newest_first() if name != ACCESS_REPOSITORY.key else ():
            if any(owners.repository(backup.key_of(key)) == name for key in backup.repositories):
                command = replace(order, number=number, only=(name,)).command(self._folder)
                advice = f"to use backup {number}, run: {command}"
                break
            has_id = ids and ids[0] in backup.repositories
            if has_id and is_from(self._folder, backup, self._source):
                saved = backup.key_of(ids[0])
                ids = []
                new_name = order.new_name or name
                renaming = replace(order, number=number, only=(saved,), new_name=new_name)
                command = renaming.command(self._folder)
                advice = f"it was renamed, and is {saved} in backup {number}; run: {command}"
        return CommandError(
            f"backup {order.number} has no {name} to restore: {advice}", Exit.NOT_FOUND
        )

    def _only_in_earlier(self, order: Order, latest: Backup, owners: Owners) -> Iterator[str]:
        """Names the repositories that the backup before the last one has, but neither the last one
        nor the cluster."""
        for number, backup in islice(self._folder.newest_first(order.number), 1):
            for key in backup.repositories:
                if key in latest.repositories or key in backup.outposts:
                    continue
                name = owners.repository(backup.key_of(key))
                if not is_system(name) and self._source.named(name) is None:
                    earlier = Order(number, (name,), trust_names=order.trust_names)
                    advice = f"to use backup {number}, run: {earlier.command(self._folder)}"
                    yield f"{name}: it is not in the last backup; {advice}"
