"""``gitquorum repo export``: keeps a plain git copy of a repository. It works from any node, even
an isolated one."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import repository_name
from node.cli.command.options import ById, NodeUrl
from node.cli.command.output import Output
from node.cli.exporting.large_files import Lack
from node.cli.exporting.pulls import PULLS
from node.cli.exporting.releases import RELEASES
from node.cli.exporting.repository import export_repository
from node.common.text.wording import counted
lazy from node.cli.command.repo.export_all import export_and_report
lazy from node.cli.exporting.by_id import export_by_id

ALL_FOLDER = "repositories"


def export(
    url: NodeUrl,
    name: Annotated[
        str | None,
        typer.Argument(
            description=(
                f"The repository. With --all, the destination, which defaults to ./{ALL_FOLDER}."
            ),
            metavar="OWNER/REPO",
        ),
    ],
    folder: Annotated[
        Path | None, typer.Argument(description="Destination. Default: REPO.git in this folder.")
    ],
    output: Output,
    *,
    all_: Annotated[
        bool,
        typer.Option(
            "--all",
            description="Save every repository that you may read, with all its stored files.",
        ),
    ] = False,
    local: Annotated[
        bool,
        typer.Option(
            "--local", description="Read from the node without a quorum. The data may be stale."
        ),
    ] = False,
    by_id: ById = False,
    missing_files: Annotated[
        bool,
        typer.Option(
            "--missing-files",
            description="Succeed even if a stored large file cannot be saved. It is still listed.",
        ),
    ] = False,
) -> None:
    """Create or update a local bare mirror of a repository, with its default branch, large files,
    releases and pull requests.

    To take everything with you, run: gitquorum repo export --all FOLDER. It saves every repository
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
        export_and_report(url, Path(name or ALL_FOLDER), output, missing_files=missing_files)
    elif name is None:
        raise CommandError("name a repository as OWNER/REPO, or use --all", Exit.USAGE)
    elif by_id:
        _export_id(url, name, folder, output, local=local, missing_files=missing_files)
    else:
        _export_one(url, name, folder, output, local=local, missing_files=missing_files)


def _export_one(
    url: str, name: str, folder: Path | None, output: Output, *, local: bool, missing_files: bool
) -> None:
    repository = repository_name(name)
    target = folder or Path(f"{repository.name}.git")
    new, releases, pulls, kept, lacking = export_repository(
        url, repository, target, output, local=local
    )

    lines = [f"{'mirrored' if new else 'updated'} {name}: {target}"]
    if releases:
        lines.append(f"it has {counted(releases, 'release')} in {target / RELEASES}")
    if pulls:
        lines.append(f"it has {counted(pulls, 'pull request')} in {target / PULLS}")
    if kept:
        lines.append("it keeps these, which the cluster no longer shows:")
        lines += (f"  {path}" for path in kept)
    result = {
        "repo_id": str(repository),
        "folder": str(target),
        "new": new,
        "releases": releases,
        "pull_requests": pulls,
        "kept": list(map(str, kept)),
    }
    _report(result, "\n".join(lines), lacking, output, accepted=missing_files)


def _export_id(
    url: str, name: str, folder: Path | None, output: Output, *, local: bool, missing_files: bool
) -> None:
    repository = repository_name(name)
    target = folder or Path(f"{repository.name}.git")
    lacking, command = export_by_id(url, repository, target, output, local=local)
    result = {"id": repository.key, "folder": str(target), "new": True}
    _report(result, f"mirrored --id {name}: {target}", lacking, output, accepted=missing_files)
    if command:
        raise CommandError(
            f"{target} is incomplete, because '{command}' has not finished writing {name}"
        )


def _report(
    result: Mapping[str, Any],
    summary: str,
    lacking: Mapping[str, Lack],
    output: Output,
    *,
    accepted: bool,
) -> None:
    """Prints the result. Raises ``CommandError`` if an uploaded file could not be downloaded and
    ``accepted`` is false."""
    lines = [summary]
    if lacking:
        lines.append("it lacks these large files:")
        lines += (f"  {file}: {lack.reason}" for file, lack in lacking.items())
    output.result({**result, "missing_files": list(lacking)}, "\n".join(lines))
    if accepted:
        return
    failed = sum(lack.uploaded for lack in lacking.values())
    if failed:
        raise CommandError(
            f"{result['folder']} is complete except for {counted(failed, 'large file')} that no "
            "node could send; to accept that, add --missing-files"
        )
