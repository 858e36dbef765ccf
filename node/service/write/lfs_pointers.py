"""Finds LFS pointers in a push that refer to missing files (L4). Such a push is refused, unless
``.lfsconfig`` names another place for the repository's large files."""

import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Protocol
from urllib.parse import urlsplit

from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.availability import FileAvailability
from node.common.ports.objects import Quarantine
from node.config import Config
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import MISSING_FILES_OPTION
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.write.revalidation import Revalidation

OPTION = MISSING_FILES_OPTION.encode()


class Adopter(Protocol):
    """Lets a repository reuse the large files of related repositories.
    ``service/lfs/files.py`` implements this protocol."""

    async def adopt(
        self, register: Register, names: Collection[Digest], *, by: Credential
    ) -> Register: ...

    @property
    def availability(self) -> FileAvailability: ...


async def lacking_files(
    replicas: Replicas,
    name: RepositoryName,
    quarantine: Quarantine,
    revalidation: Revalidation,
    adopt: Callable[[Register, Collection[Digest]], Awaitable[Register]] | None,
    availability: FileAvailability,
    *,
    are_expected: bool,
) -> set[Digest]:
    """Returns the large files that the push needs and the repository lacks or has lost (L8).
    ``adopt`` first adds files from related repositories. Only new pointers count, because git also
    copies existing objects into a pack as delta bases. ``Quarantine.pointers`` explains
    ``are_expected``."""
    pointers = await quarantine.pointers(are_expected=are_expected)
    if not pointers:
        return set()

    register = (await replicas.get(name.key)).register
    if any(file not in register.files for file in pointers.values()):
        await revalidation.moved()
        register = (await replicas.get(name.key)).register
    listed = {register.files[file].file for file in pointers.values() if file in register.files}
    unavailable = await availability.check(register, listed)
    present = {file.sha256 for file in listed - unavailable.files}
    lacking = {oid: file for oid, file in pointers.items() if file not in present}
    if not lacking:
        return set()

    staying = [each.pack for each in register.packs.values() if each.version > register.marked]
    known = await quarantine.known(lacking, staying)
    files = {file for oid, file in lacking.items() if oid not in known}
    if any(file.sha256 in files for file in unavailable.unknown):
        unavailable.require_known()
    lost = {file.sha256 for file in unavailable.lost}
    # Only new pointers count: another client may have planted an old pointer to a private file.
    if adopt and files:
        register = await adopt(register, files)
    return {file for file in files if file in lost or file not in register.files}


async def keeps_files_elsewhere(
    config: Config,
    name: RepositoryName,
    register: Register,
    updates: Sequence[RefUpdate],
    quarantine: Quarantine,
) -> bool:
    """Whether ``.lfsconfig`` names another server or repository. The pushed commits count, and so
    does the default branch, because git-lfs reads that file from the client's work tree."""
    tips = {update.ref: update.new for update in updates if not update.deletes}
    if register.head in register.refs:
        tips = {register.head: register.refs[register.head].oid} | tips
    urls = await quarantine.lfs_urls(list(tips.values()))
    return any(not is_own_url(config, name, url) for url in urls)


def is_own_url(config: Config, name: RepositoryName, url: str) -> bool:
    """Whether the URL names this repository, at an address that this node knows."""
    has_scheme = "://" in url
    try:
        parts = urlsplit(url if has_scheme else f"ssh://{url.replace(':', '/', 1)}")
        port = parts.port
    except ValueError:
        return False
    own_ports = {urlsplit(each).port for each in (*config.urls.values(), config.client_url)}
    is_own_port = parts.scheme == "ssh" or port is None or port in own_ports
    path = rf"/{re.escape(str(name))}(\.git)?(/info/lfs)?/?$"
    is_own_path = bool(re.search(path, parts.path, re.IGNORECASE))
    return parts.hostname in config.hosts and is_own_port and is_own_path


def refusal(files: Collection[Digest]) -> str:
    advice = (
        "run git lfs push --all with this remote, and push again; "
        f"if a file is lost or kept elsewhere, push with -o {MISSING_FILES_OPTION}"
    )
    return f"{_subject(files)} not uploaded: {advice}"


def warning(files: Collection[Digest]) -> str:
    return (
        f"warning: {_subject(files)} not uploaded here, "
        "so clones depend on the server that .lfsconfig names."
    )


def _subject(files: Collection[Digest]) -> str:
    first = f"large file {min(files)[:10]}"
    if len(files) > 1:
        return f"{first} and {len(files) - 1:,} more were"
    return f"{first} was"
