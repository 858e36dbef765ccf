"""Restores the repositories of one backup: creates those that the cluster lacks, pushes their refs,
and uploads their large files. Branch protection is restored after each repository.

Each repository starts a new history, and ``history.py`` brings back the former one. It is created
with an ``Idempotency-Key`` that names the snapshot, so a retry recognizes it, also after a rename
(``restored.py``). A retry adds only refs and locks that have not been modified in the meantime. It
never moves a ref or recreates a deleted ref.

A repository that needs several requests has temporary refs until the last one
(``client/sending/pieces.py``). While they exist, the nodes refuse to let clients fetch it.

An existing repository is compared with the saved one (``identity.py``). If it lacks saved changes,
or is another repository, it is left alone and counts as failed, until the saved one has been
restored under another name. If it has all saved changes, it gets only the large files that the
cluster has lost.
"""

import secrets
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import count
from pathlib import Path

from node.cli.backup.folder.backup_set import (
    Damaged,
    backup_file,
    file_of,
    is_system,
)
from node.cli.backup.folder.objects import lists_in, objects_of
from node.cli.backup.folder.proof import value_of
from node.cli.backup.prune.retention import complete_copy
from node.cli.backup.restore.history import due_former_ref, write_former_commits
from node.cli.backup.restore.identity import CONTINUING, Origin, Relation
from node.cli.backup.restore.omissions import relations
from node.cli.backup.restore.protection import other_run, unfinished_restore
from node.cli.backup.restore.pull_commits import unreached_commits
from node.cli.backup.restore.remainder import Remainder, remainder, temporary, wanted_of
from node.cli.backup.restore.report import Order, Report
from node.cli.backup.restore.rights import Rights
from node.cli.backup.restore.small import REPOSITORIES_MIN, SmallRepositories, SmallRepository
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.cli.client.repositories import format_field
from node.cli.client.rest import NodeAnswer, NodeSilent, has_quorum
from node.cli.client.restoration import restore_lock
from node.cli.client.sending.pieces import Sender
from node.cli.client.sending.uploads import absent_from, upload_all
from node.cli.client.writes import Ask, settled, write
from node.common.answers.outcomes import Created
from node.common.ports.errors import BucketFailed, BucketUnavailable
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile, Lock
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.protocol.model.outpost_refs import RECOVERED_PREFIX
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import Lists
from node.records.catalog.repository_edits import SEGMENT_MAX
from node.records.catalog.wiki_edits import WIKI_SUFFIX
from node.service.read.incomplete import COMMANDS, unfinished_command
from node.service.repositories.snapshot_reports import ToCreate

SUGGESTED_SUFFIX = "-restored"
LARGE_BYTES = 16 * 1024**2
"""A repository of at least this size is slow to pack and send, so it is marked as incomplete before
the transfer starts."""

_MISMATCHES: Mapping[Relation, str] = {
    "behind": (
        "it is behind backup {}, which has changes that the cluster lacks; "
        "restore those under another name"
    ),
    "diverged": (
        "it has diverged from backup {}, so each has changes that the other lacks; "
        "restore those under another name"
    ),
    "other": "another repository now has this name; restore it under another name",
}


def _is_outage(error: Exception) -> bool:
    if isinstance(error, CommandError):
        return error.code is Exit.UNAVAILABLE
    return isinstance(error, NodeSilent | BucketUnavailable)


def _left_by_another_run(name: RepoId, command: str) -> CommandError:
    advice = (
        "run that command again with its own source or --number, or first run: "
        f"gitquorum repo delete {name}"
    )
    return CommandError(
        f"it is incomplete, because another run of '{command}' has not finished "
        f"writing it; {advice}"
    )


class Rebuild:
    """``finish`` restores from another backup.
    Without it, a repository that needs another backup fails with the command."""

    def __init__(
        self,
        order: Order,
        rights: Rights,
        report: Report,
        reporter: Reporter,
        finish: Callable[[Order], object] | None,
        consent: Ask,
    ) -> None:
        backup = rights.backup
        homes = (each for each in backup.repositories if each not in backup.outposts)
        named = ((rights.saved.name_of(each), each) for each in homes)
        self.ids: Mapping[RepoId, RepoId] = DiskMap(RepoId, named)
        """Maps saved names with their present owners, in sorted order, to the IDs in the backup.
        A restore may change an ID."""
        self.own: DiskMap[RepoId, RepoId] = DiskMap(RepoId)
        """Maps the repositories that this run or an earlier attempt has completely restored to
        their IDs in the backup."""
        self._begun: DiskMap[RepoId, bool] = disk_set()
        """Repositories that were created by this restore or by an earlier attempt, or that it has
        finished from elsewhere."""
        self._source = rights.source
        self._folder = rights.folder
        self._backup = backup
        self._order = order
        self._identity = rights.identity
        self._rights = rights
        self._report = report
        self._reporter = reporter
        self._finish = finish
        self._consent = consent
        self._progress = Progress(reporter)
        self._done = 0
        self._small: SmallRepositories | None = None
        """Small repositories wait there, and count as restored until they fail."""
        self._taken: DiskMap[RepoId, RepoId] = DiskMap(RepoId)
        """While that is set, any other name than these counts as free. The values are IDs."""
        self._absent_regions: set[str] = set()

    def all(self, names: Collection[RepoId]) -> None:
        """Restores the repositories with these saved names. One that fails does not stop the rest.
        Raises ``CommandError`` if the cluster or the backup is unavailable."""
        if len(names) >= REPOSITORIES_MIN and self._source.restores_batches:
            self._taken.update((name, key) for key, name in self._source.names().items())
            self._small = SmallRepositories(
                self._source.url, self._folder, self._rights.protections
            )
        # A wiki is created after its repository.
        wikis = (name for name in names if name.endswith(WIKI_SUFFIX))
        others = (name for name in names if not name.endswith(WIKI_SUFFIX))
        try:
            for kind in (others, wikis):
                self._each(self._source.in_batches(kind, self._taken.get), len(names))
                self._continue_failed(wait=True)
        except Exception:
            if self._small:
                self._small.abandon()
            raise

    def _each(self, names: Iterable[RepoId], total: int) -> None:
        for saved_name in names:
            self._progress.report(f"{self._done} of {total} repositories")
            self._done += 1
            name = RepoId(self._order.new_name.lower() or self._rights.saved.name_now(saved_name))
            if not name:
                self._note_deletion(saved_name)
                continue
            if name != saved_name and not self._order.new_name:
                self._note_rename(saved_name, name)
            self._attempt(self.ids[saved_name], name)
            self._continue_failed(wait=False)

    def _continue_failed(self, *, wait: bool) -> None:
        for failed in self._small.failed(wait=wait) if self._small else ():
            del self.own[failed.name]
            del self._begun[failed.name]
            del self._report.restored[failed.name]
            self._taken[failed.name] = failed.name
            self._attempt(failed.key, failed.name)

    def _attempt(self, key: RepoId, name: RepoId) -> None:
        try:
            written = self._one(key, name)
            results = self._report.restored if written else self._report.existing
            results[name] = True
        except (BucketFailed, CommandError, Damaged, NodeSilent, OSError) as error:
            if _is_outage(error):
                self._require_both_ends(name, error)
                self._report.has_outage = True
            self._report.failed[name] = str(error)
            self._reporter.warning(f"{name} is not restored: {error}")

    def _require_both_ends(self, name: RepoId, outage: Exception) -> None:
        """Ends the restore if the cluster or the backup is unavailable as a whole, because every
        other repository would only wait for the same error."""
        if has_quorum(self._source.url):
            with suppress(BucketFailed, Damaged):
                self._folder.records.read(backup_file(self._order.number))
                return
        raise CommandError(
            f"stopped at {name}: {outage}; run the command again to continue", Exit.UNAVAILABLE
        ) from outage

    def find_own(self) -> None:
        """Adds the repositories that an earlier attempt has created to ``own``. Writes nothing."""
        only = self._order.only
        for saved_name, key in self.ids.items():
            is_wanted = not is_system(saved_name) and (not only or saved_name in only)
            name = self._rights.saved.name_now(saved_name)
            found = self._source.named(name) if is_wanted and name else None
            if found and self._source.creation(found).restored_from == self._saved_digest(key):
                self.own[name] = key

    def other(self) -> str:
        """Returns the name of the first repository that this restore did not create, or an empty
        string if there is none."""
        names = (
            (name, each)
            for each, name in self._source.names().items()
            if name not in self._begun and not is_system(name)
        )
        for name, key in DiskMap(RepoId, names).items():
            if name in self._report.existing or self._source.snapshot(key):
                return name
        return ""

    def relations(self) -> Iterator[str]:
        """Yields what the restored repositories were related to, and the trash if it is lost."""
        trash = not (self._order.only or self._rights.same_cluster)
        if self.own or trash:
            restored = DiskMap(RepoId, ((key, name) for name, key in self.own.items()))
            yield from relations(self._backup, self._lists, restored, trash=trash)

    def _one(self, key: RepoId, name: RepoId) -> bool:
        """Restores the saved repository ``key`` as ``name``.
        Returns whether anything was written."""
        if not self._order.only and self._was_renamed(key, name):
            return False
        found = self._holder(key, name)
        digest = self._source.creation(found).restored_from if found else ""
        is_from_this_snapshot = digest == self._saved_digest(key)

        origin = None if is_from_this_snapshot else self._unfinished(key, name, found, digest)
        if origin:
            new_name = name if name != self._rights.owners.repository(origin.name) else ""
            trust_names = self._order.trust_names or self._rights.has_saved_names
            self._finish_from(Order(origin.number, (origin.name,), new_name, trust_names))
            self._begun[name] = True
            if name in self._report.failed:
                return False
            found = self._source.named(name)
            if found is None:
                return False

        if found and not is_from_this_snapshot:
            self._keep(key, name, found)
            if self._report.compared[name] not in CONTINUING:
                return False
            self._replace_lost_files(key, name, found)
            if name not in self._order.lacking_files:
                return False
            saved = value_of(self._folder, self._backup, key).files
            lacking = [each.file for sha256, each in saved.items() if sha256 not in found.files]
            self._upload(name, lacking)
            return True

        if found:
            self._begun[name] = True
        written = self._write(key, name, found)
        if found:
            self._replace_lost_files(key, name, found)
        if found and not written:
            is_same = self._identity.is_unchanged_copy(self._backup, key, found)
            self._report.compared[name] = "same" if is_same else "ahead"
        self.own[name] = key
        return written

    def _holder(self, key: RepoId, name: RepoId) -> Register | None:
        """Returns the repository that has this name. What a batch has read a while ago is good
        enough if that repository was never renamed, and needs no refs."""
        if self._small and name not in self._taken:
            return None
        holder = self._taken.get(name)
        snapshot = holder and self._source.fetched(holder) and self._source.snapshot(holder)
        if snapshot and not snapshot[0].labeled:
            found = snapshot[0]
            is_saved = found.position.digest == self._saved_digest(key)
            if is_saved or self._identity.is_unchanged_copy(self._backup, key, found):
                return found
        return self._source.named(name)

    def _saved_digest(self, key: RepoId) -> str:
        return self._backup.repositories[key].position.digest

    # ------------------------------------------------------------ repositories that exist

    def _was_renamed(self, key: RepoId, name: RepoId) -> bool:
        for new_name, present in self._identity.renamed(key, name):
            relation = self._identity.relation(self._backup, key, present)
            if relation in CONTINUING:
                self._report.compared[name] = relation
                self._note_rename(name, new_name)
                self._replace_lost_files(key, new_name, present)
                return True
        return False

    def _replace_lost_files(self, key: RepoId, name: RepoId, found: Register) -> None:
        """Uploads the saved large files that the repository lists, but cannot deliver (L8)."""
        if not found.files:
            return
        saved = value_of(self._folder, self._backup, key).files
        listed = [each.file for sha256, each in saved.items() if sha256 in found.files]
        lost = absent_from(self._source.url, name, listed)
        if lost:
            files = counted(len(lost), "large file")
            self._reporter.warning(f"{name} cannot deliver {files}; uploading from the backup")
            self._upload(name, lost)

    def _note_rename(self, name: RepoId, new_name: RepoId) -> None:
        self._report.left_out.append(
            f"{name}: it is now {new_name}; for a second copy, use --only {name} --as NAME"
        )

    def _note_deletion(self, name: RepoId) -> None:
        command = Order(self._order.number, (name,)).command(self._folder)
        self._report.left_out.append(
            f"{name}: it was deleted after this restore had begun; to restore it, run: {command}"
        )

    def _unfinished(
        self, key: RepoId, name: RepoId, found: Register | None, digest: str
    ) -> Origin | None:
        """Returns the snapshot that an unfinished restore is copying to this name. That restore may
        have been interrupted in this cluster, or in the one that was backed up."""
        if found is None:
            return self._unfinished_at_backup(key) if self._finish else None
        origin = self._identity.origin(digest)
        if origin is None:
            return None
        wanted = wanted_of(self._folder, self._folder.backup(origin.number), origin.repository)
        rest = remainder(self._source, wanted, found)
        record = self._rights.protections.record(name)
        return origin if unfinished_restore(digest, rest, self._folder, record) else None

    def _unfinished_at_backup(self, key: RepoId) -> Origin | None:
        """Returns the snapshot that a restore was still copying to the saved repository.
        It may have had no marker yet."""
        creation = self._backup.repositories[key].creation
        if creation and creation.restored_from in self._unfinished_digests:
            return self._identity.origin(creation.restored_from)
        return None

    @cached_property
    def _unfinished_digests(self) -> set[str]:
        copies = self._backup.only_copies or ()
        return {copy.position.digest for copy in copies if copy.reason == "unfinished"}

    def _finish_from(self, order: Order) -> None:
        if self._finish is None:
            advice = self._suggest(order)
            raise CommandError(
                f"it is incomplete, because its restore from backup {order.number} has not "
                f"finished; {advice}"
            )
        self._finish(order)

    def _keep(self, key: RepoId, name: RepoId, found: Register) -> None:
        """Leaves an existing repository unchanged.
        Raises ``CommandError`` unless the cluster has all that was saved."""
        relation = self._identity.relation(self._backup, key, found)
        if self._order.new_name and name not in self._begun:
            raise CommandError("the name given to --as is in use: choose another name")
        self._report.compared[name] = relation
        if relation not in CONTINUING:
            self._need_copy(key, name, relation)
        elif command := unfinished_command(found):
            raise _left_by_another_run(name, command)
        elif self._awaits_other_settings(name):
            raise _left_by_another_run(name, COMMANDS["restore"])
        elif relation == "ahead" and name not in self._report.restored:
            self._report.left_out.append(
                f"{name}: it exists, and keeps its current refs and settings"
            )

    def _awaits_other_settings(self, name: RepoId) -> bool:
        """Whether a restore that this run could not finish has left its interim rules."""
        run = self._rights.protections.record(name).get("unfinished")
        return run is not None and run["kind"] == "restore" and name not in self._begun

    def _need_copy(self, key: RepoId, name: RepoId, relation: Relation) -> None:
        """Raises ``CommandError`` with the command that restores a copy, unless the operator has
        already run that command."""
        digest = self._saved_digest(key)
        for other, copy in self._other_names(name):
            if copy is None:
                break
            if self._source.creation(copy).restored_from == digest:
                rest = remainder(self._source, wanted_of(self._folder, self._backup, key), copy)
                record = self._rights.protections.record(other)
                if unfinished_restore(digest, rest, self._folder, record):
                    break
                self._report.left_out.append(
                    f"{name}: it stays as it is; what backup {self._order.number} has is in {other}"
                )
                return
        saved_name = self._backup.key_of(key)
        order = Order(self._order.number, (saved_name,), other, self._order.trust_names)
        advice = self._suggest(order, verb="")
        if self._identity.state(key) == "trash":
            advice += (
                "; or bring it back from the trash: "
                f"gitquorum repo undelete --id {key} --as {other}"
            )
        raise CommandError(f"{_MISMATCHES[relation].format(self._order.number)}{advice}")

    def _other_names(self, name: RepoId) -> Iterator[tuple[RepoId, Register | None]]:
        """Yields the names to suggest for a copy, each with the repository that has it."""
        owner, _, short = name.partition("/")
        for number in count(1):
            suffix = SUGGESTED_SUFFIX if number == 1 else f"{SUGGESTED_SUFFIX}-{number}"
            other = RepoId(f"{owner}/{short[: SEGMENT_MAX - len(suffix)]}{suffix}")
            holder = self._source.named(other)
            if holder or (other not in self.ids and other not in self._report.reserved):
                yield other, holder

    def _free_name(self, name: RepoId) -> RepoId:
        """Returns the first name for a copy that no repository has."""
        return next(other for other, holder in self._other_names(name) if holder is None)

    def _suggest(self, order: Order, verb: str = "run") -> str:
        """Records a command that completes the restore, and returns it as the end of a sentence."""
        stranger = self._rights.stranger(order.new_name or order.only[0])
        if stranger:
            order = replace(order, trust_names=True)
        command = order.command(self._folder)
        self._report.commands.append(command)
        self._report.reserved.add(order.new_name)
        if stranger:
            return f"{verb} if the existing {stranger} may have access: {command}"
        return f"{verb}: {command}"

    # ----------------------------------------------- repositories that are missing or half restored

    def _write(self, key: RepoId, name: RepoId, found: Register | None) -> bool:
        wanted = wanted_of(self._folder, self._backup, key)
        saved_name = self._backup.names.get(key, wanted.name)
        wanted = replace(wanted, name=self._order.new_name or self._rights.owners.moved(saved_name))
        if found and wanted.name.lower() != name:
            wanted = replace(wanted, name=name)  # it was renamed after an earlier attempt
        if wanted.name.lower() != name:
            other = self._free_name(RepoId(wanted.name.lower()))
            order = Order(self._order.number, (name,), other, self._order.trust_names)
            advice = self._suggest(order)
            raise CommandError(
                f"its owner was renamed, and the backup has another {wanted.name}; {advice}"
            )
        self._report.left_out += self._not_copied(key, name, wanted)
        rest = remainder(self._source, wanted, found)
        if found:
            has_content_left = self._resume(key, name, rest)
            if not has_content_left:
                return False
        elif not self._order.only and self._was_transferred(key, name):
            return False
        stranger = self._rights.stranger(name)
        if stranger:
            order = replace(self._order, only=(self._backup.key_of(key),))
            advice = self._suggest(order, verb="run this")
            raise CommandError(
                f"this cluster's existing {stranger} would gain access to the repository; {advice}"
            )

        if not found and self._send_later(key, name, wanted):
            self._announce_renames(key, name)
            return True
        if not (found or self._order.new_name):
            self._announce_renames(key, name)
        self._send(key, name, wanted, rest, found)
        return True

    def _send_later(self, key: RepoId, name: RepoId, wanted: Register) -> bool:
        """Returns whether the repository is small, and will be sent together with others."""
        if self._small is None or name in self._taken:
            return False
        home = self._home_of(key, name)
        creation = ToCreate(self._saved_digest(key), wanted.head, wanted.chosen_format, home)
        is_small = self._small.add(SmallRepository(key, name, creation), wanted)
        if is_small:
            self._begun[name] = True
        return is_small

    def _was_transferred(self, key: RepoId, name: RepoId) -> bool:
        """A transfer has shut out the former owner's members, but may also be the mistake that the
        restore undoes. So the operator chooses the owner. Raises ``CommandError`` until then."""
        later_name = self._rights.closed.transferred.get(key)
        if not later_name:
            return False
        found = self._source.named(RepoId(later_name))
        if found and self._source.creation(found).restored_from == self._saved_digest(key):
            self._begun[RepoId(later_name)] = True
            self._note_rename(name, RepoId(later_name))
            return True
        trust_names = self._order.trust_names or self._rights.has_saved_names
        order = Order(self._order.number, (self._backup.key_of(key),), trust_names=trust_names)
        raise CommandError(
            f"it was transferred to {later_name} after this backup; to give it back to its former "
            f"owner, run: {order.command(self._folder)}; otherwise, "
            f"{self._suggest(replace(order, new_name=later_name))}"
        )

    def _resume(self, key: RepoId, name: RepoId, rest: Remainder) -> bool:
        """Returns whether an earlier attempt has left content to send.
        If it has left only the settings, they are written here."""
        digest = self._saved_digest(key)
        record = self._rights.protections.record(name)
        intruder = other_run(record, digest)
        if intruder and rest.refs:
            raise _left_by_another_run(name, COMMANDS[intruder["kind"]])
        if rest.files or rest.locks:
            return True  # even files that the folder lacks, so that they are reported
        earlier = unfinished_restore(digest, rest, self._folder, record)
        if earlier is None:
            return False
        if earlier.phase == "settings":
            self._rights.protections.finish({name: digest})
        return earlier.phase == "content"

    def _announce_renames(self, key: RepoId, name: RepoId) -> None:
        """Says why a repository returns under another name than its saved or its last one."""
        owners = self._rights.owners
        saved = self._backup.key_of(key)
        if name != saved:
            self._reporter.warning(f"{saved} is restored as {name}, because its owner was renamed")
        last = self._identity.last_name(key) if self._rights.same_cluster else ""
        if last and owners.moved(last) != name:
            self._reporter.warning(
                f"{name} is restored under that name, "
                f"although it was renamed to {last} after the backup"
            )

    def _not_copied(self, key: RepoId, name: RepoId, wanted: Register) -> Iterator[str]:
        for region in self._backup.outposts_of(key).values():
            yield f"{name}: its outpost in {region}"
        if recovered := self._recovered_count(key, wanted):
            yield (
                f"{name}: conflicts and pushes that were not home; "
                f"merge {counted(recovered, 'ref')} in {RECOVERED_PREFIX}"
            )
        for lock in () if self._source.restores_locks else wanted.locks.values():
            yield f"{name}: lock on {lock.path} ({lock.holder})"

        command = unfinished_command(wanted)
        if command:
            self._report.incomplete.append(name)
            yield (
                f"{name}: all that '{command}' had not yet written at the backup; "
                "it stays incomplete"
            )
            saved_name = self._backup.key_of(key)
            for number, earlier in self._folder.newest_first(self._order.number):
                if complete_copy(self._folder, earlier, saved_name):
                    advice = self._suggest(Order(number, (saved_name,), self._free_name(name)))
                    yield f"{name}: for the complete copy in backup {number}, {advice}"
                    break
        elif origin := self._unfinished_at_backup(key):
            yield (
                f"{name}: all that its restore from backup {origin.number} had not yet "
                "written at this backup"
            )

    def _recovered_count(self, key: RepoId, wanted: Register) -> int:
        """Counts the refs that the restore adds for conflicts and outposts."""
        if not any(ref.startswith(RECOVERED_PREFIX) for ref in wanted.refs):
            return 0  # this saves verifying the snapshot again
        return len(wanted.refs.keys() - value_of(self._folder, self._backup, key).refs.keys())

    def _send(
        self, key: RepoId, name: RepoId, wanted: Register, rest: Remainder, found: Register | None
    ) -> None:
        with ExitStack() as exemption:
            sender = self._send_refs(key, name, wanted, rest, exemption, found)
            self._upload(name, rest.files)
            self._lock(name, rest.locks)
            sender.delete(temporary(sender.refs, wanted))
        self._rights.protections.finish({name: self._saved_digest(key)})

    def _send_refs(
        self,
        key: RepoId,
        name: RepoId,
        wanted: Register,
        rest: Remainder,
        exemption: ExitStack,
        found: Register | None,
    ) -> Sender:
        """Adds the exemption from the interim rules to ``exemption``."""
        created = found is None
        size = wanted.pack_bytes
        if size >= LARGE_BYTES:
            self._reporter.progress(f"{name}: checking and sending {decimal_size(size)}")
        metadata = {ref: oid for ref, oid in rest.refs.items() if is_metadata(ref)}
        with objects_of(self._folder, wanted) as objects:
            unreached = unreached_commits(objects, wanted)
            if rest.refs and (former := due_former_ref(self._backup, wanted, found)):
                on_damage = partial(self._report.lose_history, name)
                metadata[former] = write_former_commits(
                    self._folder, self._backup, wanted, objects.path, on_damage
                )
            if created:
                self._create(key, name, wanted)
            digest = self._saved_digest(key)
            self._rights.protections.begin(name, digest, rest, created=created)
            exemption.enter_context(self._rights.protections.exempted(name, digest))
            sender = Sender(
                self._source.url, wanted.name, objects.path, self._reporter, purpose="restore"
            )
            sender.missing_files = True  # the large files are uploaded after the refs
            # If the repository has refs or inherits rules, only the marker shows that this is a
            # restore. But pre_receive may refuse an admin's marker.
            is_continued = sender.refs and self._rights.by_operator
            needs_marker = is_continued or self._rights.protections.inherits(name)
            if rest.refs and (size >= LARGE_BYTES or needs_marker):
                sender.mark_incomplete()
            # Restore statuses and releases first. Otherwise a client could write a new status
            # before the saved one is restored.
            sender.write(metadata, None)
            if rest.refs:
                sender.hold(unreached)
            refs = {
                ref: oid
                for ref, oid in rest.refs.items()
                if ref not in metadata and ref not in sender.refs
            }
            sender.write(refs, wanted.head, unfinished=bool(rest.files))
        return sender

    def _upload(self, name: RepoId, files: Sequence[LargeFile]) -> None:
        due = {str(each.sha256): partial(self._intact, name, each.sha256) for each in files}
        upload_all(self._source.url, name, due, self._reporter, restores=True)

    def _lock(self, name: RepoId, locks: Sequence[Lock]) -> None:
        if not locks:
            return
        found = self._source.named(name)
        if found is None:
            raise CommandError("it was renamed or deleted before its locks were restored")
        for lock in locks:
            if refusal := restore_lock(self._source.url, found.repository, lock):
                self._report.left_out.append(f"{name}: lock on {lock.path}, because {refusal}")

    def _intact(self, name: RepoId, sha256: str) -> Path | None:
        try:
            return self._folder.stored.local(file_of(sha256, "lfs"))
        except Damaged as error:
            self._reporter.warning(f"{name} is restored without a large file: {error}")
            self._report.left_out.append(f"{name}: large file {sha256}")
            self._report.lacking += 1
            return None

    def _create(self, key: RepoId, name: RepoId, wanted: Register) -> None:
        """Creates the repository in its saved home region, if this cluster has that region."""
        body = {"repo_id": wanted.name, "head": wanted.head, **format_field(wanted.chosen_format)}

        def post(home: str) -> NodeAnswer:
            return write(
                self._source.url,
                "POST",
                "/repos",
                body | {"home": home} if home else body,
                check_with=f"gitquorum repo show {wanted.name}",
                key=f"{RESTORE_KEY_PREFIX}{self._saved_digest(key)}-{secrets.token_hex(8)}",
                consent=self._consent,
            )

        home = self._home_of(key, name)
        answer = post(home)
        is_refused = home and answer.problem.get("type") == "/problems/invalid-request"
        if is_refused:
            answer = post("")
        settled(answer, "it was not created", Created)
        self._begun[name] = True
        if is_refused:
            self._absent_regions.add(home)
            self._note_region(name, home)

    def _home_of(self, key: RepoId, name: RepoId) -> str:
        """Returns the saved home region, unless this cluster is known to lack it."""
        listing = self._lists.get(key)
        home = listing.home if listing else ""
        if home not in self._absent_regions:
            return home
        self._note_region(name, home)
        return ""

    def _note_region(self, name: RepoId, home: str) -> None:
        self._report.left_out.append(f"{name}: its home region {home}")

    @cached_property
    def _lists(self) -> Lists:
        if (saved := self._backup.repositories.get(ACCESS_REPOSITORY.key)) is None:
            return Lists()
        return lists_in(self._folder, saved, self._backup.signers)
