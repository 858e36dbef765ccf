"""Creates and updates the bare repository of a mirror, with stock git.

Git sends a password only when challenged. A node without a majority cannot issue a challenge,
because it does not know whether the repository is public. So the credential is sent with the first
request. It is passed in git's environment, where ``ps`` does not show it.
"""

from collections.abc import Mapping
from pathlib import Path

from node.cli.client.connection import proxy, trust
from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.client.repositories import clone_url, format_in, path_of
from node.cli.client.rest import get
from node.cli.client.sending.local import LocalGitFailed, LocalRepository
from node.cli.importing import Remote
from node.common.answers.repositories import Repository
from node.common.text.wording import counted
from node.protocol.model.names import BadRepositoryName, RepositoryName

WITHHELD = "refs/withheld/"
_REFS_AT_ONCE = 100


def remote_of(
    url: str, repository: RepositoryName, headers: Mapping[str, str], *, quiet: bool = False
) -> Remote:
    extra = [("http.extraHeader", f"{header}: {value}") for header, value in headers.items()]
    settings = [*extra, *trust.git_settings(url), *proxy.git_settings(url)]
    return Remote(clone_url(url, str(repository)), settings, quiet=quiet)


def clone(source: Remote, target: Path) -> None:
    options = ("-c", "clone.defaultRemoteName=origin")
    source.git("clone", "--mirror", "--", source.url, str(target), options=options)


def fetch(source: Remote, copy: LocalRepository) -> None:
    source.fetch(copy.path, ["+refs/*:refs/*"])


def fetch_withheld(
    source: Remote, copy: LocalRepository, repository: Repository, reporter: Reporter
) -> None:
    """Saves the refs that a fetch leaves out, under names that hide no branch.
    The next ``fetch`` prunes them, so this must follow each one."""
    withheld = repository.get("withheld", {})
    refspecs = [f"+{oid}:{WITHHELD}{ref.removeprefix('refs/')}" for ref, oid in withheld.items()]
    for start in range(0, len(refspecs), _REFS_AT_ONCE):
        source.fetch(copy.path, refspecs[start : start + _REFS_AT_ONCE])
    if withheld:
        reporter.warning(
            f"{repository['repo_id']} has {counted(len(withheld), 'ref')} that would hide a "
            f"protected branch; the mirror keeps such refs below {WITHHELD}"
        )


def follow(copy: LocalRepository, url: str, repository: Repository) -> None:
    """Updates the mirror's default branch, address and description, because a fetch does not update
    them."""
    copy.run("symbolic-ref", "HEAD", repository["head"])
    if not _origin(copy).lower().endswith(f"/{repository['repo_id'].lower()}.git"):
        copy.run("config", "remote.origin.url", clone_url(url, repository["repo_id"]))
    # Compare with the description saved by the last run, so that edits made only in the mirror are
    # preserved.
    about = repository["about"]
    if about != copy.run("config", "--default=", "gitquorum.about"):
        (copy.path / "description").write_text(f"{about}\n", encoding="utf-8")
        copy.run("config", "--", "gitquorum.about", about)


def follow_format(copy: LocalRepository, repository: Repository) -> None:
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


def is_mirror(url: str, copy: LocalRepository, repository: RepositoryName, *, local: bool) -> bool:
    """Whether the folder is a mirror of this repository. The mirror may come from any node, and may
    use an old name. In any other folder, such as a working copy's ``.git``, the fetch would delete
    unrelated refs."""
    try:
        if copy.run("rev-parse", "--is-bare-repository") != "true":
            return False
        earlier = RepositoryName.parse("/".join(_origin(copy).removesuffix(".git").split("/")[-2:]))
    except LocalGitFailed, BadRepositoryName:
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
