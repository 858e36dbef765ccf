"""``gitquorum repo mirror``: keeps a plain git copy of a repository. It works from any node, even an isolated one.

Git sends a password only when challenged, and a node without a majority cannot challenge it: the node does not know whether the
repository is public. So the credential is sent with the first request. It is passed in git's environment, where ``ps`` does
not show it.
"""

import os
import shutil
import subprocess
from pathlib import Path
from typing import Annotated

import typer

from node.command.client import LOCAL, authorization, get, refuse
from node.command.local.git_credentials import environment
from node.command.options import ById, NodeUrl, RepoName
from node.command.output import CommandError, Output
from node.command.remote import trust
from node.command.repo.repositories import clone_url, path_of, repository_name
from node.protocol.model.names import RepositoryName


def mirror(
    url: NodeUrl,
    name: RepoName,
    folder: Annotated[Path | None, typer.Argument(help="Destination. Default: REPO.git in this folder.")],
    output: Output,
    *,
    local: Annotated[bool, typer.Option("--local", help="Read from the node without a quorum. The data may be stale.")] = False,
    by_id: ById = False,
) -> None:
    """Create or update a local bare mirror of a repository.

    With --id, a cluster admin can also save one that is in the trash, an outpost, or the old copy that a recovery has left.
    """
    if by_id:
        from node.command.repo.mirror_id import mirror_id  # importing it would slow down every other mirror

        mirror_id(url, name, folder, output, local=local)
        return
    repository = repository_name(name)
    target = folder or Path(f"{repository.name}.git")
    source = clone_url(url, str(repository))
    headers = {**authorization(url), **(LOCAL if local else {})}
    given = [("http.extraHeader", f"{header}: {value}") for header, value in headers.items()] + trust.git_settings(url)
    if new := not target.exists():
        _git(given, "clone", "--mirror", source, str(target))
    else:
        if not _is_mirror(target, repository):
            raise CommandError(f"{target} exists and is not a mirror of {repository}: name another folder")
        _git(given, f"--git-dir={target}", "fetch", "--prune", source, "+refs/*:refs/*")
    if not (found := get(url, path_of(repository), local=local)).ok:
        raise refuse(found, f"{target} may lack large files")
    if found.body.get("large_files"):
        if not shutil.which("git-lfs"):
            raise CommandError(f"{target} lacks the large files of {name}: install git-lfs, and run this again")
        _git([*given, ("lfs.url", f"{source}/info/lfs")], f"--git-dir={target}", "lfs", "fetch", "--all", "origin")
    result = {"repo_id": str(repository), "folder": str(target), "new": new}
    output.result(result, f"{'mirrored' if new else 'updated'} {name}: {target}")


def _is_mirror(folder: Path, repository: RepositoryName) -> bool:
    """Whether the folder mirrors this repository, from any node. A fetch into an unrelated repository would prune its refs."""
    asked = ["git", f"--git-dir={folder}", "config", "remote.origin.url"]
    said = subprocess.run(asked, capture_output=True, text=True, check=False).stdout.strip()
    return said.lower().endswith(f"/{repository.key}.git")


def _git(given: list[tuple[str, str]], *arguments: str) -> None:
    kept = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")}
    try:
        done = subprocess.run(
            ["git", *arguments], env={**kept, **environment(given, kept)}, stdout=subprocess.DEVNULL, check=False
        )
    except FileNotFoundError as error:
        raise CommandError("git is not installed; run: apt-get install git") from error
    if done.returncode:
        raise CommandError("git failed, for the reason above")
