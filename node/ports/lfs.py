"""What the API asks a node for Git LFS, and for forks. A method that takes ``by`` raises ``AccessRefused`` too."""

from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.access.rules import Credential
from node.ports.errors import NodeError
from node.protocol.lfs import LargeFile, Lock
from node.protocol.names import RepositoryName
from node.protocol.outcome import Outcome
from node.protocol.register import Register


@dataclass(frozen=True, slots=True)
class Forked:
    """What a fork has got. The figures count only if ``outcome``, that of its last change, is committed."""

    outcome: Outcome
    parent: Register
    copied_bytes: int = 0
    """On all nodes together: packs that could not be linked."""


class LargeFiles(Protocol):
    async def offer(self, register: Register, files: Collection[LargeFile]) -> Mapping[LargeFile, NodeError | None]:
        """Those that the repository lacks, each with the reason why an upload would be refused now."""
        ...

    async def upload(self, register: Register, file: LargeFile, pieces: AsyncIterator[bytes], *, by: Credential) -> Outcome:
        """If it is committed, a quorum has the file on disk, or the bucket has it.

        Raises, and then the repository does not have it:
            FileRefused, DiskRefused, BucketFailed, Busy, ReadUnavailable. An exception of ``pieces`` is passed on.
        """
        ...

    def download(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        """L3: the caller has found ``file`` in a register that its client may read. Raises ``NodeError`` while it is read."""
        ...

    async def unneeded(self, prefix: str, *, delete: bool) -> Sequence[LargeFile]:
        """The files in the bucket that no node names, and whose names begin so. It takes an answer of every node.

        Raises:
            ReadUnavailable, BucketFailed, FileRefused.
        """
        ...


class Locks(Protocol):
    async def lock(self, name: RepositoryName, path: str, *, by: Credential) -> tuple[Outcome, Lock | None]:
        """With the new lock; or REJECTED, with the lock that is in the way."""
        ...

    async def unlock(self, name: RepositoryName, lock: Lock, *, by: Credential, force: bool) -> Outcome:
        """Another's lock takes ``force``, and ``ADMIN``. REJECTED: it is gone."""
        ...
