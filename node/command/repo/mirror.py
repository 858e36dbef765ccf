"""``gitquorum repo mirror``: keeps a plain git copy of a repository. It works from any node, even
an isolated one.

Git sends a password only when challenged. A node without a majority cannot issue a challenge,
because it does not know whether the repository is public. So the credential is sent with the first
request. It is passed in git's environment, where ``ps`` does not show it.

Large files are downloaded straight from the node. Neither git-lfs nor a committed ``.lfsconfig`` is
involved.
"""

from pathlib import Path
from typing import Annotated

import typer

from node.answers.repositories import Repository
from node.client import trust
from node.client.errors import CommandError
from node.client.repositories import clone_url, format_in, path_of, repository_name
from node.client.rest import LOCAL, authorization, get
from node.client.sending.local import LocalGitFailed, LocalRepository
from node.command.options import ById, NodeUrl, RepoName
from node.command.output import Output
from node.command.repo.mirror_files import download_all, report
from node.importing import Remote, pointers_in
from node.protocol.model.names import BadRepositoryName, RepositoryName


def mirror(
    url: NodeUrl,
    name: RepoName,
    folder: Annotated[
        Path | None, typer.Argument(help="Destination. Default: REPO.git in this folder.")
    ],
    output: Output,
    *,
    local: Annotated[
        bool,
        typer.Option("--local", help="Read from the node without a quorum. The data may be stale."),
    ] = False,
    by_id: ById = False,
    missing_files: Annotated[
        bool,
        typer.Option(
            "--missing-files",
            help="Succeed even if no node can send a stored large file. It is still listed.",
        ),
    ] = False,
) -> None:
    """Create or update a local bare mirror of a repository, with its default branch and large
    files.

    With --id, a cluster admin can also save a repository in the trash, an outpost, or the old copy
    left by a recovery.
    """
    if by_id:
        # Imported late, to keep other mirror runs fast.
        from node.command.repo.mirror_id import mirror_id

        mirror_id(url, name, folder, output, local=local, missing_files=missing_files)
        return
    repository = repository_name(name)
    target = folder or Path(f"{repository.name}.git")
    copy = LocalRepository(target)
    headers = {**authorization(url), **(LOCAL if local else {})}
    given = [
        ("http.extraHeader", f"{header}: {value}") for header, value in headers.items()
    ] + trust.git_settings(url)
    source = Remote(clone_url(url, str(repository)), given)
    new = not target.exists() or (target.is_dir() and not any(target.iterdir()))
    if new:
        source.git(
            "clone",
            "--mirror",
            "--",
            source.url,
            str(target),
            options=("-c", "clone.defaultRemoteName=origin"),
        )
    else:
        if not _is_mirror(url, copy, repository, local=local):
            raise CommandError(
                f"{target} exists and is not a mirror of {repository}: choose another folder"
            )
        found = get(url, path_of(repository), local=local)
        if found.ok:
            _follow_format(copy, found.body_as(Repository))
        source.fetch(copy.path, ["+refs/*:refs/*"])
    stored = get(url, path_of(repository), local=local).require(
        f"{target} may lack large files", Repository
    )
    _follow(copy, url, stored)
    storage = copy.path / "lfs"
    pointers = pointers_in(copy, copy.refs().values())
    wanted = [each for each in pointers if not each.is_in(storage)]
    lacking = download_all(url, str(repository), headers, wanted, storage, output)
    if stored.get("large_files", 0) > len(pointers):
        output.progress(
            f"{name} also stores large files that its commits do not point to; "
            "a mirror leaves those out"
        )
    result = {"repo_id": str(repository), "folder": str(target), "new": new}
    report(
        result,
        f"{'mirrored' if new else 'updated'} {name}: {target}",
        lacking,
        output,
        accepted=missing_files,
    )


def _follow(copy: LocalRepository, url: str, repository: Repository) -> None:
    """Updates the mirror's default branch, address and description, because a fetch does not update
    them."""
    copy.run("symbolic-ref", "HEAD", repository["head"])
    if not _origin(copy).lower().endswith(f"/{repository['repo_id'].lower()}.git"):
        copy.run("config", "remote.origin.url", clone_url(url, repository["repo_id"]))
    # Compare with the description saved by the last run, so that edits made only in the mirror are
    # preserved.
    about = repository.get("about", "")
    if about != copy.run("config", "--default=", "gitquorum.about"):
        (copy.path / "description").write_text(f"{about}\n", encoding="utf-8")
        copy.run("config", "--", "gitquorum.about", about)


def _follow_format(copy: LocalRepository, repository: Repository) -> None:
    """Switches an empty mirror to the repository's object format (set by the first push). Raises
    ``CommandError`` if the mirror has objects of another format."""
    present = copy.object_format()
    object_format = format_in(repository)
    if copy.packed_bytes() or any(copy.path.glob("objects/??/*")):
        if present is object_format:
            return
        formats = (
            f"{copy.path} has the object format {present.value}, "
            f"and the repository now has {object_format.value}"
        )
        raise CommandError(f"{formats}: choose another folder")
    if present is not object_format:
        copy.run("config", "core.repositoryformatversion", "1")
        copy.run("config", "extensions.objectformat", object_format.value)
    _empty_reftable(copy, repository["head"])


def _empty_reftable(copy: LocalRepository, head: str) -> None:
    """Removes the tables of a mirror without objects, whose only ref is HEAD. Each table records a
    hash function, and git cannot read one of another format. This is done on every run, because
    0.4.0 changed the format and kept the tables."""
    listing = copy.path / "reftable" / "tables.list"
    if listing.exists():
        listing.write_bytes(b"")
        for table in listing.parent.glob("*.ref"):
            table.unlink()
        copy.run("symbolic-ref", "HEAD", head)


def _is_mirror(url: str, copy: LocalRepository, repository: RepositoryName, *, local: bool) -> bool:
    """Whether the folder is a mirror of this repository. The mirror may come from any node, and may
    use an old name. In any other folder, such as a working copy's ``.git``, the fetch would delete
    unrelated refs."""
    try:
        if copy.run("rev-parse", "--is-bare-repository") != "true":
            return False
        earlier = RepositoryName.parse("/".join(_origin(copy).removesuffix(".git").split("/")[-2:]))
    except (LocalGitFailed, BadRepositoryName):
        return False
    if earlier.key == repository.key:
        return True
    one, other = (get(url, path_of(each), local=local) for each in (earlier, repository))
    return (
        one.ok
        and other.ok
        and one.body_as(Repository)["repo_id"] == other.body_as(Repository)["repo_id"]
    )


def _origin(copy: LocalRepository) -> str:
    return copy.run("config", "--default=", "remote.origin.url")
