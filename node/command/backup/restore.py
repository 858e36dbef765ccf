"""``gitquorum restore``: creates the repositories that a cluster lacks, pushes their refs, and uploads their large files.
Branch protection is restored after each repository, and accounts come last. The result lists everything that was left out.

Each repository starts a new history. It is created with an ``Idempotency-Key`` that names the snapshot, so a retry recognizes
it. A retry adds only refs that have not been modified in the meantime. It never moves a ref or recreates a deleted ref.

A repository that needs several requests has temporary refs until the last one (``repo/importing/pieces.py``). While they exist,
the nodes refuse to let clients fetch it.

If a different repository now has a saved repository's name (``identity.py``), the command skips the saved repository and fails.
"""

import secrets
import shlex
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import typer

from node.access.records import REGISTER, SYSTEM, RecordRefused
from node.catalog.repository_edits import SEGMENT_MAX
from node.command.access.records import repository_key
from node.command.backup.folder import Backup, Damaged, Folder, file_of, reading
from node.command.backup.identity import Identity
from node.command.backup.objects import objects_of
from node.command.backup.outposts import merged
from node.command.backup.progress import Progress, megabytes
from node.command.backup.proof import saved_value
from node.command.backup.rights import Rights
from node.command.backup.source import Source
from node.command.client import request
from node.command.cluster import selfcheck
from node.command.disk_map import DiskMap
from node.command.lfs import upload_all
from node.command.options import BackupFolder, NodeUrl
from node.command.output import CommandError, Exit, Output
from node.command.repo.importing.pieces import Sender
from node.command.repo.importing.report import listed
from node.command.repo.repositories import counted, format_field, repository_name
from node.command.writes import settled
from node.protocol.levels import too_low
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import RepoId
from node.protocol.model.incomplete import INCOMPLETE_PREFIXES
from node.protocol.model.metadata_refs import METADATA_LEVEL, is_metadata
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.protocol.model.outpost_refs import RECOVERED_PREFIX
from node.protocol.model.register import Register
from node.service.read.incomplete import unfinished_command

SUGGESTED_SUFFIX = "-restored"
LARGE_BYTES = 16 * 1024**2
"""A repository of at least this size is slow to pack and send, so it is marked as incomplete before the transfer starts."""


def restore(
    url: NodeUrl,
    path: BackupFolder,
    output: Output,
    *,
    number: Annotated[int | None, typer.Option(min=1, metavar="N", help="Which backup. Default: the last.")] = None,
    only: Annotated[
        list[str] | None, typer.Option(metavar="OWNER/REPO", help="Only this repository, and no accounts. Repeatable.")
    ] = None,
    as_: Annotated[
        str | None, typer.Option("--as", metavar="OWNER/NEW", help="With one --only: restore it under this name.")
    ] = None,
    trust_names: Annotated[
        bool,
        typer.Option(
            "--trust-names", help="On another cluster: let its accounts and groups own the repositories under their names."
        ),
    ] = False,
) -> dict[str, Any]:
    """Restore missing repositories from a backup. On a new cluster, also restore the accounts. Never overwrites anything."""
    only = only or []
    if as_ is not None and len(only) != 1:
        raise CommandError("--as needs exactly one repository: add --only OWNER/REPO", Exit.USAGE)
    if as_ is not None and repository_name(as_).key == REGISTER.key:
        raise CommandError(f"{REGISTER} is reserved: choose another name for --as", Exit.USAGE)
    moved = None if as_ is None else (repository_key(only[0]), repository_name(as_).key)
    with reading(path) as folder, closing(Source(url)) as source:
        number = number or folder.numbers()[-1]
        if number not in folder.numbers():
            raise CommandError(f"{path} has no backup {number}; see: gitquorum backup verify {path}", Exit.NOT_FOUND)
        try:
            backup = folder.backup(number)
            rights = Rights(source, folder, backup, trust_names=trust_names, moved=moved)
        except (Damaged, RecordRefused) as error:
            raise CommandError(f"nothing was restored: {error}; choose another backup with --number") from error
        identity = Identity(source, folder, backup, same_cluster=rights.same_cluster)
        run = Run(source, folder, backup, identity, f"gitquorum restore {shlex.quote(str(path))} --number {number}", output)
        names = sorted(set(map(repository_key, only))) or [name for name in run.ids if not _is_system(name)]
        if absent := [name for name in names if name not in run.ids or name == REGISTER.key]:
            raise CommandError(f"backup {number} has no {absent[0]} to restore: check the name and --number", Exit.NOT_FOUND)
        if as_ is not None:
            names = [run.rename(names[0], as_)]
        output.progress(f"restoring backup {number} of {backup.at}")
        for name in map(backup.key_of, backup.missed):
            output.warning(f"this backup missed {name}: it holds an older state of that repository, or none")
        renamed = {} if only else identity.renamed()
        run.existing += renamed
        run.left_out += (
            f"{old}: it is now {new}; for a second copy, use --only {old} --as NAME" for old, new in renamed.items()
        )
        run.all([name for name in names if name not in renamed], rights)
        said = "accounts and grants are not restored with --only" if only else rights.restore(run.own, run.other())
        left_out = [*run.left_out, *rights.left_out(run.own, accounts=not only)]
        if not only:
            skipped = [name for name in run.ids if _is_system(name) and name not in (REGISTER.key, selfcheck.REPOSITORY)]
            left_out += (f"{name}: its owner's name is reserved; restore it with --only {name}" for name in skipped)
        if run.restored:
            left_out.append("the push history and the reflog: a restored repository starts new ones")
    result = {
        "number": number,
        "restored": run.restored,
        "existing": run.existing,
        "failed": run.failed,
        "rights": said,
        "left_out": left_out,
    }
    summary = f"restored {counted(len(run.restored), 'repository', 'repositories')}; {len(run.existing)} already existed"
    output.result(result, "\n".join([summary, said, *listed(left_out)]))
    if run.failed:
        failed = counted(len(run.failed), "repository is", "repositories are")
        raise CommandError(f"{failed} not restored; fix the errors above, then run the same command to continue")
    if run.lacking:
        raise CommandError(f"the backup lacks {counted(run.lacking, 'large file')}: see 'Lost files' in docs/lfs.md")
    return result


def _is_system(name: str) -> bool:
    return name.startswith(f"{SYSTEM}/")


def _named(changes: Iterable[Change]) -> set[str]:
    """Returns the refs and large files written by these changes."""
    named: set[str] = set()
    for each in (each for change in changes for each in change.requests):
        named.update((update.ref for update in each.updates), (file.sha256 for file in (each.lfs.adds if each.lfs else ())))
    return named


def _temporary(refs: Iterable[str], saved: Register) -> list[str]:
    """Returns the temporary refs added by this restore, excluding any that were already in the backup."""
    own = tuple(f"{prefix}restore/" for prefix in INCOMPLETE_PREFIXES)
    return [ref for ref in refs if ref.startswith(own) and ref not in saved.refs]


class Run:
    """One restore in progress."""

    def __init__(
        self, source: Source, folder: Folder, backup: Backup, identity: Identity, command: str, output: Output
    ) -> None:
        """``command`` is the command line that restores from the same backup. Error messages suggest it."""
        named = ((backup.key_of(each), each) for each in backup.repositories if each not in backup.outposts)
        self.ids: Mapping[RepoId, RepoId] = DiskMap(RepoId, named)
        """Maps repository names, in sorted order, to their IDs in the backup. A restored repository may get a different ID."""
        self.restored: list[str] = []
        self.existing: list[str] = []
        self.failed: dict[str, str] = {}
        self.left_out: list[str] = []
        self.lacking = 0
        """The number of large files that are missing or damaged in the folder."""
        self._begun: set[str] = set()
        """Repositories created by this restore or by an earlier attempt."""
        self._source = source
        self._folder = folder
        self._backup = backup
        self._identity = identity
        self._command = command
        self._output = output
        self._new_name = ""
        """The value of ``--as``."""

    def rename(self, name: RepoId, new: str) -> RepoId:
        """Restricts the run to one repository, which gets a new name. Returns that name in lower case."""
        self.ids, self._new_name = {RepoId(new.lower()): self.ids[name]}, new
        return RepoId(new.lower())

    @property
    def own(self) -> set[str]:
        """The repositories that were completely restored from this backup."""
        return self._begun - self.failed.keys()

    def other(self) -> str:
        """Returns the name of the first repository that this restore did not create, or an empty string if there is none."""
        names = (
            (name, each) for each, name in self._source.names().items() if name not in self._begun and not _is_system(name)
        )
        existing = set(self.existing)
        return next(
            (name for name, each in DiskMap(RepoId, names).items() if name in existing or self._source.snapshot(each)), ""
        )

    def all(self, names: Sequence[RepoId], rights: Rights) -> None:
        progress = Progress(self._output)
        for done, name in enumerate(names):
            progress.report(f"{done} of {len(names)} repositories")
            try:
                (self.restored if self._one(name, rights) else self.existing).append(name)
            except (CommandError, Damaged) as error:
                if isinstance(error, CommandError) and error.code is Exit.UNAVAILABLE:
                    raise CommandError(f"stopped at {name}: {error}; run the command again to continue", error.code) from error
                self.failed[name] = str(error)
                self._output.warning(f"{name} is not restored: {error}")

    def _one(self, name: RepoId, rights: Rights) -> bool:
        """Restores one repository. Returns whether anything was written."""
        saved = self._backup.repositories[self.ids[name]]
        mark = f"{RESTORE_KEY_PREFIX}{saved.position.digest}-"
        found = self._source.named(name)
        named: set[str] = set()
        if found is not None:
            changes = self._source.changes(found.repository, found.deleted_at_version, found.position.version)
            creation = next(change for change in changes if change.kind is ChangeKind.CREATE)  # may follow a handover
            if not (key := creation.requests[0].key or "").startswith(mark):
                self._keep(name, found, key)
                return False
            self._begun.add(name)
            named = _named(changes)
        outposts = {
            region: self._value(each) for each, (home, region) in self._backup.outposts.items() if home == self.ids[name]
        }
        home = self._value(self.ids[name])
        wanted = merged(home, outposts)
        self.left_out += (f"{name}: its outpost in {region}" for region in outposts)
        if count := len(wanted.refs.keys() - home.refs.keys()):
            self.left_out.append(
                f"{name}: conflicts and pushes that were not home; merge {counted(count, 'ref')} in {RECOVERED_PREFIX}"
            )
        wanted = replace(wanted, name=self._new_name or self._backup.names.get(self.ids[name], wanted.name))
        refs = {str(ref): str(value.oid) for ref, value in wanted.refs.items() if ref not in named}
        files = {sha256: file_of(sha256, "lfs") for sha256 in wanted.files if sha256 not in named}
        self.left_out += (f"{name}: lock on {lock.path} ({lock.holder})" for lock in wanted.locks.values())
        if command := unfinished_command(wanted):
            self.left_out.append(f"{name}: all that '{command}' had not yet written at the backup; it stays incomplete")
        if found and not refs and not files and not _temporary(found.refs, wanted):
            rights.protections.finish(name)
            return False
        if stranger := rights.stranger(name):
            raise CommandError(
                f"this cluster's existing {stranger} would gain access to the repository; to allow that, add --trust-names"
            )
        if any(map(is_metadata, refs)) and (level := self._source.level()) < METADATA_LEVEL:
            raise CommandError(too_low("restoring its statuses and releases", METADATA_LEVEL, level))
        size = sum(each.pack.size_bytes for each in wanted.packs.values())
        if size >= LARGE_BYTES:
            self._output.progress(f"{name}: checking and sending {megabytes(size)}")
        with objects_of(self._folder, wanted) as objects:
            if found is None:
                self._create(wanted, mark)
            rights.protections.begin(name, created=found is None)
            sender = Sender(self._source.url, wanted.name, objects.path, self._output, purpose="restore")
            sender.missing_files = True  # the large files are uploaded after the refs
            if refs and size >= LARGE_BYTES:
                sender.mark()
            # Restore statuses and releases first. Otherwise a client could write a new status before the saved one is restored.
            sender.write({ref: refs.pop(ref) for ref in list(filter(is_metadata, refs))}, None)
            sender.write({ref: oid for ref, oid in refs.items() if ref not in sender.refs}, wanted.head, unfinished=bool(files))
        whole = {str(sha256): self._folder.path / file for sha256, file in files.items() if self._is_intact(name, file)}
        upload_all(self._source.url, wanted.name, whole, self._output)
        sender.delete(_temporary(sender.refs, wanted))
        rights.protections.finish(name)
        return True

    def _keep(self, name: RepoId, found: Register, creation_key: str) -> None:
        """Leaves an existing repository unchanged. Raises ``CommandError`` if it is not the backed-up repository."""
        saved_id = self.ids[name]
        if self._new_name:
            raise CommandError("the name given to --as is in use: choose another name")
        if not (self._identity.continues(saved_id, found) or self._identity.was_restored(saved_id, creation_key)):
            owner, _, short = name.partition("/")
            other = f"{owner}/{short[: SEGMENT_MAX - len(SUGGESTED_SUFFIX)]}{SUGGESTED_SUFFIX}"
            advice = f"restore it under another name: {self._command} --only {name} --as {other}"
            if self._identity.state(saved_id) == "trash":
                advice += f"; or bring it back from the trash: gitquorum repo undelete --id {saved_id} --as {other}"
            raise CommandError(f"another repository now has this name; {advice}")
        if found.position != self._backup.repositories[saved_id].position and (command := unfinished_command(found)):
            advice = f"run that command again with its own source or --number, or first run: gitquorum repo delete {name}"
            raise CommandError(f"another run of '{command}' has not finished writing this repository; {advice}")
        if found.position != self._backup.repositories[saved_id].position:
            self.left_out.append(f"{name}: it exists, and keeps its current refs and settings")

    def _value(self, repository: RepoId) -> Register:
        return saved_value(self._folder, repository, self._backup.repositories[repository], self._backup.signers)

    def _is_intact(self, name: RepoId, file: str) -> bool:
        try:
            self._folder.check(file)
        except Damaged as error:
            self._output.warning(f"{name} is restored without a large file: {error}")
            self.left_out.append(f"{name}: large file {Path(file).stem}")
            self.lacking += 1
            return False
        return True

    def _create(self, wanted: Register, mark: str) -> None:
        body = {"repo_id": wanted.name, "head": wanted.head, **format_field(wanted.chosen_format)}
        key = mark + secrets.token_hex(8)
        settled(request(self._source.url, "POST", "/repos", body=body, headers={"Idempotency-Key": key}), "it was not created")
        self._begun.add(wanted.name.lower())
