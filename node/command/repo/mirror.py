"""``gitquorum repo mirror``: keeps a plain git copy of a repository. It works from any node, even
an isolated one.

    mirror_git.py         the bare repository
    mirror_files.py       its large files
    mirror_releases.py    its releases
    mirror_id.py          ``--id``
    mirror_all.py         ``--all``, with ``mirror_folder.py`` and ``mirror_stored.py``
"""

from pathlib import Path
from typing import Annotated

import typer

from node.answers.repositories import Repository
from node.client.errors import CommandError, Exit
from node.client.repositories import path_of, repository_name
from node.client.rest import LOCAL, authorization, get
from node.client.sending.local import LocalRepository
from node.client.wording import counted
from node.command.options import ById, NodeUrl
from node.command.output import Output
from node.command.repo import mirror_git
from node.command.repo.mirror_files import Downloads, committed_files, report
from node.command.repo.mirror_releases import RELEASES, list_releases, save_releases

ALL_FOLDER = "repositories"


def mirror(
    url: NodeUrl,
    name: Annotated[
        str | None,
        typer.Argument(
            help=f"The repository. With --all, the destination, which defaults to ./{ALL_FOLDER}.",
            metavar="OWNER/REPO",
        ),
    ],
    folder: Annotated[
        Path | None, typer.Argument(help="Destination. Default: REPO.git in this folder.")
    ],
    output: Output,
    *,
    all_: Annotated[
        bool,
        typer.Option(
            "--all", help="Save every repository that you may read, with all its stored files."
        ),
    ] = False,
    local: Annotated[
        bool,
        typer.Option("--local", help="Read from the node without a quorum. The data may be stale."),
    ] = False,
    by_id: ById = False,
    missing_files: Annotated[
        bool,
        typer.Option(
            "--missing-files",
            help="Succeed even if a stored large file cannot be saved. It is still listed.",
        ),
    ] = False,
) -> None:
    """Create or update a local bare mirror of a repository, with its default branch, large files
    and releases.

    To take everything with you, run: gitquorum repo mirror --all FOLDER. It saves every repository
    and wiki, and lists what it leaves out. If it is interrupted, run it again.

    With --id, a cluster admin can also save a repository in the trash, an outpost, or the old copy
    left by a recovery.

    This command writes to your disk, and only when you run it. To have the cluster keep a copy on
    another server current, see: gitquorum push-mirror.
    """
    if all_:
        if folder:
            raise CommandError("--all takes only a folder, and no repository", Exit.USAGE)
        if by_id or local:
            raise CommandError("--all cannot be used with --id or --local", Exit.USAGE)
        # Imported late, to keep other mirror runs fast.
        from node.command.repo.mirror_all import mirror_all

        mirror_all(url, Path(name or ALL_FOLDER), output, missing_files=missing_files)
    elif name is None:
        raise CommandError("name a repository as OWNER/REPO, or use --all", Exit.USAGE)
    elif by_id:
        from node.command.repo.mirror_id import mirror_id

        mirror_id(url, name, folder, output, local=local, missing_files=missing_files)
    else:
        _mirror_one(url, name, folder, output, local=local, missing_files=missing_files)


def _mirror_one(
    url: str, name: str, folder: Path | None, output: Output, *, local: bool, missing_files: bool
) -> None:
    repository = repository_name(name)
    target = folder or Path(f"{repository.name}.git")
    copy = LocalRepository(target)
    headers = {**authorization(url), **(LOCAL if local else {})}
    source = mirror_git.remote_of(url, repository, headers)
    new = not target.exists() or (target.is_dir() and not any(target.iterdir()))
    if new:
        mirror_git.clone(source, target)
    else:
        if not mirror_git.is_mirror(url, copy, repository, local=local):
            raise CommandError(
                f"{target} exists and is not a mirror of {repository}: choose another folder"
            )
        found = get(url, path_of(repository), local=local)
        if found.ok:
            mirror_git.follow_format(copy, found.body_as(Repository))
        mirror_git.fetch(source, copy)
    stored = get(url, path_of(repository), local=local).require(
        f"{target} may lack large files", Repository
    )
    mirror_git.follow(copy, url, stored)

    downloads = Downloads(url, repository, headers, copy, output)
    downloads.save(committed_files(copy))
    releases = list_releases(url, repository, local=local)
    if releases is None:
        output.warning("this node does not serve releases, so the mirror leaves them out")
        releases = []
    kept = save_releases(releases, target, downloads)
    if stored.get("large_files", 0) > downloads.uploaded_count:
        output.progress(
            f"{name} also stores large files that its commits do not point to; "
            "only repo mirror --all saves those"
        )

    lines = [f"{'mirrored' if new else 'updated'} {name}: {target}"]
    if releases:
        lines.append(f"it has {counted(len(releases), 'release')} in {target / RELEASES}")
    if kept:
        lines.append("it keeps these, which the cluster no longer shows:")
        lines += (f"  {path}" for path in kept)
    result = {
        "repo_id": str(repository),
        "folder": str(target),
        "new": new,
        "releases": len(releases),
        "kept": list(map(str, kept)),
    }
    report(result, "\n".join(lines), downloads.lacking, output, accepted=missing_files)
