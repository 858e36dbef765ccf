"""Copies a repository into a new bare repository, even if it is no longer live.

Git can fetch only live repositories, by name. So this module reads a verified snapshot, as a
backup does. It is admin-only.
"""

import shutil
import tempfile
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from node.cli.backup import BackupSet, Damaged, Source, file_of, objects_of, writing
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.sending.local import LocalRepository
from node.cli.exporting.large_files import NEVER_UPLOADED, Lack
from node.cli.importing import pointers_in
from node.protocol.model.metadata_refs import PULLS_PREFIX, RELEASES_REF
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import visible
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import for_copy
from node.service.read.incomplete import unfinished_command
from node.storage.gitignore import ignore_folder


class SnapshotExport(NamedTuple):
    lacking: dict[str, Lack]
    unfinished: str | None
    """The command that has not finished writing the repository, if there is one."""


def export_by_id(
    url: str, name: RepositoryName, target: Path, reporter: Reporter, *, local: bool
) -> SnapshotExport:
    if target.exists():
        raise CommandError(
            f"{target} exists, and --id cannot update a mirror: choose a new folder", Exit.USAGE
        )
    source = Source(url, local=local, with_list=True)
    with closing(source), tempfile.TemporaryDirectory() as path, writing(Path(path)) as files:
        found = source.snapshot(name.key)
        if found is None:
            where = "this node has no copy of" if local else "there is no"
            raise CommandError(
                f"{where} {name}; see: gitquorum repo where --id {name}", Exit.NOT_FOUND
            )
        register = found[0]
        reporter.progress(f"saving version {register.position.version} of {name}")
        omitted = _save_objects(source, register, files, target)
        ignore_folder(target)
        _save_large_files(source, register, files, target, omitted)
    copy = LocalRepository(target)
    lacking = {
        str(each): Lack("no node has sent it") if each.sha256 in register.files else NEVER_UPLOADED
        for each in pointers_in(copy, copy.refs().values())
        if not each.file_in(target / "lfs").exists()
    }
    if RELEASES_REF in register.refs:
        reporter.warning(
            f"--id leaves out the notes and file names of releases; their files are in {target}/lfs"
        )
    # A sweep or an import may have written the counter alone.
    if any(f"{PULLS_PREFIX}{state}" in register.refs.folders for state in ("open", "closed")):
        reporter.warning(
            "--id leaves out pull requests; to save them, undelete or recover it first"
        )
    return SnapshotExport(lacking, unfinished_command(register))


def _save_objects(source: Source, register: Register, files: BackupSet, target: Path) -> set[str]:
    """Returns the large files that only pull requests point to. The export leaves out both."""
    for pack in register.needs(0).packs:
        if not source.copy(register.repository, pack, files):
            raise CommandError(
                f"{pack.name} was replaced during the download, or is damaged: try again, "
                "or use another --node"
            )
    refs = visible(for_copy(register).refs)
    try:
        with objects_of(files, register) as objects:
            objects.git(
                "update-ref",
                "--stdin",
                lines=(f"create {ref} {register.refs[ref].oid}" for ref in refs),
            )
            objects.git("symbolic-ref", "HEAD", register.head)
            objects.git("clone", "--quiet", "--mirror", "--no-local", ".", str(target.absolute()))
            objects.git(
                f"--git-dir={target.absolute()}", "config", "--remove-section", "remote.origin"
            )
            return _files_of_pulls(objects, register)
    except Damaged as error:
        raise CommandError(f"the download is damaged: {error}") from error


def _files_of_pulls(objects: LocalRepository, register: Register) -> set[str]:
    refs = for_copy(register).refs
    pulls = {ref.oid for name, ref in refs.items() if name.startswith(PULLS_PREFIX)}
    if not (pulls and register.files):
        return set()
    others = {ref.oid for name, ref in refs.items() if not name.startswith(PULLS_PREFIX)}
    kept = {each.sha256 for each in pointers_in(objects, others)}
    return {each.sha256 for each in pointers_in(objects, pulls)} - kept


def _save_large_files(
    source: Source, register: Register, files: BackupSet, target: Path, omitted: set[str]
) -> None:
    """Downloads the available large files into git-lfs's object directory."""
    for sha256, listed in register.files.items():
        if sha256 in omitted or not source.copy_file(register.repository, listed.file, files):
            continue
        destination = target / "lfs" / "objects" / sha256[:2] / sha256[2:4] / sha256
        destination.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(files.stored.local(file_of(sha256, "lfs")), destination)
