"""Collects the large files that the cluster lacks.

git-lfs does the downloads, because it knows the user's passwords, proxies and SSH keys. But it does
not decide which files are needed, and its exit code is ignored. The needed files are found in the
history (``pointers.py``), and then checked on disk. So a missing, old or oddly configured git-lfs
can make an import fail, but cannot make it lose a file.
"""

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote, urlsplit

from node.cli.client.errors import CommandError
from node.cli.client.sending.local import LocalRepository
from node.cli.importing.pointers import Pointer
from node.cli.importing.source import Remote
from node.cli.importing.workspace import Workspace

SERVERS_MAX = 5
"""The maximum number of servers from ``.lfsconfig`` files to try."""
REMOTE = "gitquorum-source"

_WEB = "http://", "https://"


def collect(
    source: Remote, folder: Workspace, wanted: Sequence[Pointer], servers: Iterable[str]
) -> tuple[dict[str, Path], str]:
    """Returns the paths of the available files, keyed by SHA-256. Also returns the reason why any
    other files are missing.

    ``servers`` lists the URLs from committed ``.lfsconfig`` files."""
    files = {each.sha256: file for each in wanted if (file := _in_source_folder(source.url, each))}
    try:
        if len(files) < len(wanted):
            Remote(source.url, quiet=True).git("lfs", "version")
    except CommandError:
        return files, "git-lfs is not installed or does not start (apt-get install git-lfs)"
    # First let git-lfs pick the server, as in a clone. Then try other servers, in case the one in
    # .lfsconfig is gone.
    named = list(dict.fromkeys(server for server in servers if server.startswith(_WEB)))
    for server in ("", _endpoint(source.url), *named[:SERVERS_MAX]):
        lacking = [each for each in wanted if each.sha256 not in files]
        if lacking:
            with suppress(CommandError):
                _fetch(source, folder, lacking, server)
            files |= {
                each.sha256: each.file_in(folder.large_files)
                for each in lacking
                if _is_intact(folder.large_files, each)
            }
    return files, "not available from the source"


def _fetch(source: Remote, folder: Workspace, wanted: Sequence[Pointer], server: str) -> None:
    """Makes git-lfs fetch exactly these files.
    To do so, it creates a commit that contains only their pointers."""
    local = LocalRepository(folder.copy)
    tree = local.run("mktree", given=(f"100644 blob {each.blob}\t{each.sha256}" for each in wanted))
    commit = local.run(
        "-c",
        "user.name=gitquorum",
        "-c",
        "user.email=gitquorum@localhost",
        "commit-tree",
        "-m",
        "files",
        tree,
    )
    fixed = (
        f"lfs.storage={folder.large_files}",
        "lfs.fetchinclude=",
        "lfs.fetchexclude=",
        "lfs.fetchrecentalways=false",
    )
    options = [f"--git-dir={folder.copy}", *(word for setting in fixed for word in ("-c", setting))]
    settings = [(f"remote.{REMOTE}.url", source.url), *([("lfs.url", server)] if server else [])]
    source.git("lfs", "fetch", REMOTE, commit, options=options, settings=settings)


def _endpoint(source: str) -> str:
    """Returns the LFS server for a Git URL. For protocols other than HTTP, git-lfs derives the
    server itself."""
    return (
        f"{source.rstrip('/').removesuffix('.git')}.git/info/lfs"
        if source.startswith(_WEB)
        else source
    )


def _in_source_folder(source: str, pointer: Pointer) -> Path | None:
    """Returns the path of the large file if the source repository is on this machine and has an
    intact copy."""
    path = Path(unquote(urlsplit(source).path) if source.startswith("file://") else source)
    storages = (path / "lfs", path / ".git" / "lfs") if path.is_absolute() else ()
    return next(
        (pointer.file_in(storage) for storage in storages if _is_intact(storage, pointer)), None
    )


def _is_intact(storage: Path, pointer: Pointer) -> bool:
    with suppress(OSError), pointer.file_in(storage).open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == pointer.sha256
    return False
