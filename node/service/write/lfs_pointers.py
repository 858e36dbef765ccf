"""Finds LFS pointers in a push that refer to missing files (L4). A repository that has ever stored
a file of Git LFS refuses such a push. Any other repository accepts the push with a warning, because
the files may be uploaded later, or be kept elsewhere."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Protocol

from node.access.rules import Credential
from node.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import Digest
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.replica.replicas import Replicas
from node.replica.transfer.availability import FileAvailability
from node.service.write.revalidation import Revalidation

OPTION = b"missing-files"
"""``git push -o missing-files`` allows a push whose large files are missing, and suppresses the
warning."""
MOVE_BYTES = 8 * 1024**2
"""A pack of at least this size counts as a migration.
Searching it for LFS pointers is much faster than receiving it."""


class Adopter(Protocol):
    """Lets a repository reuse the large files of related repositories.
    ``service/lfs/files.py`` implements this protocol."""

    async def adopt(
        self, register: Register, names: Collection[Digest], *, by: Credential
    ) -> Register: ...

    @property
    def availability(self) -> FileAvailability: ...


class Usage(Protocol):
    """Tells the files of Git LFS from release assets.
    ``service/metadata/lfs_usage.py`` implements this protocol."""

    async def keeps_files_here(self, register: Register) -> bool: ...


def looks_like_a_move(
    register: Register, updates: Sequence[RefUpdate], quarantine: Quarantine
) -> bool:
    """Whether the push looks like a migration.
    Other pushes do not justify running git just to warn about missing files."""
    return (
        not register.refs
        or len(updates) > 2
        or sum(pack.size_bytes for pack in quarantine.packs) >= MOVE_BYTES
    )


async def lacking_files(
    replicas: Replicas,
    name: RepositoryName,
    quarantine: Quarantine,
    revalidation: Revalidation,
    adopt: Callable[[Register, Collection[Digest]], Awaitable[Register]] | None,
    availability: FileAvailability,
    *,
    with_git: bool,
) -> set[Digest]:
    """Returns the large files that the push needs and the repository lacks or has lost (L8).
    ``adopt`` first adds files from related repositories. Only new pointers count, because git also
    copies existing objects into a pack as delta bases. If ``with_git`` is false, the pack is
    searched only if it can be read in memory."""
    pointers = await quarantine.pointers(with_git=with_git)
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


def refusal(files: Collection[Digest]) -> str:
    advice = (
        "run git lfs install, and push again; if a file is lost for good, "
        f"push with -o {OPTION.decode()}"
    )
    return f"{_subject(files)} not uploaded: {advice}"


def warning(files: Collection[Digest], name: RepositoryName) -> str:
    return (
        f"warning: this push points to files in Git LFS, but {_subject(files)} not uploaded.\n"
        "warning: fetch the files from the old server (git lfs fetch --all), and upload them (git "
        "lfs push --all NEW_URL).\n"
        "warning: keep the old server until this command lists no file: "
        f"gitquorum lfs missing {name}"
    )


def _subject(files: Collection[Digest]) -> str:
    first = f"large file {min(files)[:10]}"
    if len(files) > 1:
        return f"{first} and {len(files) - 1:,} more were"
    return f"{first} was"
