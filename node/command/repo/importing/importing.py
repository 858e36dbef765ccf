"""Copies the refs and the default branch of a repository into a new one.

1. Stock git reads the source, with this user's own settings and passwords. ``selection.py`` chooses the refs.
2. The new repository is created, so that a bad name or a missing right is reported before a long download.
3. Stock git downloads everything into a temporary folder.
4. One atomic push writes all refs (``push.py``). A node accepts 25,000 refs per push; if there are more, branches come last.
5. Large files are uploaded last, so that a file which the source has lost does not block the push (L4).

The new repository is deleted if a step fails, so that a partial import never looks complete. If the command is killed, the next
run resumes from what was written (``resumption.py``), and deletes nothing.
"""

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

from node.command.client import NodeSilent, get, request
from node.command.lfs import upload_all
from node.command.options import NodeUrl, RepoName
from node.command.output import CommandError, Exit, Output
from node.command.repo.importing.ref_batches import portions, written
from node.command.repo.importing.report import listed
from node.command.repo.importing.resumption import imported_refs
from node.command.repo.importing.selection import select
from node.command.repo.importing.source import branch_in, download, large_files, list_refs, shown
from node.command.repo.repositories import clone_url, counted, path_of, repository_name
from node.command.writes import settled, write
from node.protocol.levels import LOWEST
from node.protocol.model.names import STANDARD_NAMESPACES, RepositoryName


def import_(
    url: NodeUrl,
    source: Annotated[str, typer.Argument(help="URL or folder, as for git clone.", metavar="URL")],
    name: RepoName,
    output: Output,
    *,
    skip_invalid_refs: Annotated[
        bool, typer.Option("--skip-invalid-refs", help="Leave out refs whose names are too long or not UTF-8.")
    ] = False,
    missing_files: Annotated[bool, typer.Option("--missing-files", help="Skip LFS files that cannot be downloaded.")] = False,
) -> dict[str, Any]:
    """Copy a repository from another Git server: branches, tags, notes, default branch and large files.

    It needs space for the whole repository in the temporary folder (TMPDIR).
    """
    repository = repository_name(name)
    listing = list_refs(source)
    head = branch_in(listing)
    if head not in select(listing, LOWEST, skip_invalid=skip_invalid_refs).refs:  # refuses before anything is created
        head = None
    body = {"repo_id": str(repository), **({"head": head} if head else {})}
    answer = write(url, "POST", "/repos", body, check_with=f"gitquorum repo show {name}")
    resumed = answer.status == 409
    done = imported_refs(url, repository, head, listing) if resumed else set()
    if resumed:
        output.progress(f"{name} exists, and has nothing that the source lacks: continuing an earlier import")
    version: int = 0 if resumed else settled(answer, f"{name} was not created")["version"]

    def reached(newer: int) -> None:
        nonlocal version
        version += newer == version + 1  # a larger step means that another client has written too

    try:
        limits = get(url, path_of(repository)).body.get("limits", {})
        selection = select(listing, limits.get("level", LOWEST), skip_invalid=skip_invalid_refs)
        left_out = selection.left_out
        if selection.refs and head is None:
            left_out.append("HEAD: it names no imported branch, so the node chooses the default branch")
        with tempfile.TemporaryDirectory(prefix="gitquorum-import-") as folder:
            refs, pack = download(source, copy := Path(folder) / "copy.git", selection, output)
            _check_sizes({"the packed repository": pack} if pack else {}, "pack_bytes_max", limits)
            files = large_files(copy, head, left_out, missing=missing_files) if refs else {}
            _check_sizes({f"large file {sha256}": path for sha256, path in files.items()}, "lfs_file_bytes_max", limits)
            for portion in portions({ref: oid for ref, oid in refs.items() if ref not in done}, head):
                for _ in written(url, name, portion, pack, output):
                    version, pack = version + 1, None
            upload_all(url, name, files, output, reached)
    except CommandError as error:
        if error.code is Exit.UNKNOWN:
            raise
        removed = not resumed and _remove(url, repository, version)
        left = "" if removed else f"; {name} was left as it is, see: gitquorum repo show {name}"
        raise CommandError(f"{name} was not imported: {error}{left}", error.code) from error
    except BaseException:  # Ctrl-C, or a full disk
        if not resumed:
            _remove(url, repository, version)
        raise
    counts = {what.split("/")[1]: sum(ref.startswith(what) for ref in refs) for what in STANDARD_NAMESPACES}
    counts["other_refs"] = len(refs) - sum(counts.values())
    result = {
        "repo_id": str(repository),
        "source": shown(source),
        "head": head,
        **counts,
        "large_files": len(files),
        "left_out": left_out,
    }
    told = f"imported {name}: {counted(counts['heads'], 'branch', 'branches')}, {counted(counts['tags'], 'tag')}"
    told += f", {counted(counts['notes'], 'note')}"
    told += f", {counted(counts['other_refs'], 'other ref')}" if counts["other_refs"] else ""
    told += f", {counted(len(files), 'large file')}" if files else ""
    output.result(result, "\n".join([told, *listed(left_out), f"clone it with: git clone {clone_url(url, name)}"]))
    return result


def _check_sizes(files: Mapping[str, Path], setting: str, limits: Mapping[str, int]) -> None:
    """Refuses oversized files before the upload. A node of an earlier release reports no limits."""
    for what, path in files.items():
        if (size := path.stat().st_size) > limits.get(setting, size):
            raise CommandError(f"{what} has {size:,} bytes, and the limit is {limits[setting]:,}; raise {setting} on the nodes")


def _remove(url: str, repository: RepositoryName, version: int) -> bool:
    """Deletes the new repository, unless another client has pushed to it. ``version`` is the last one that the import wrote."""
    try:
        found = get(url, path_of(repository))
        untouched = found.ok and found.body.get("version") == version
        has_trash = untouched and found.body.get("limits", {}).get("level", LOWEST) > LOWEST
        return untouched and request(url, "DELETE", path_of(repository) + "?permanent=true" * has_trash).ok
    except (NodeSilent, CommandError):
        return False
