"""The operations that the API needs for Git LFS and forks. A method that takes ``by`` also raises ``AccessRefused``."""

from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.access.rules import Credential
from node.ports.errors import NodeError
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.lfs import LargeFile, Lock
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register


@dataclass(frozen=True, slots=True)
class Forked:
    """The result of a fork. The figures are valid only if ``outcome``, that of its last change, is committed."""

    outcome: Outcome
    parent: Register
    copied_bytes: int = 0
    """The size of the packs that could not be linked, summed over all nodes."""


class LargeFiles(Protocol):
    async def offer(self, register: Register, files: Collection[LargeFile]) -> Mapping[LargeFile, NodeError | None]:
        """Returns the files that the repository lacks, each with the reason why an upload would be refused now, if any."""
        ...

    async def upload(self, register: Register, file: LargeFile, pieces: AsyncIterator[bytes], *, by: Credential) -> Outcome:
        """Stores a large file. If the outcome is committed, a quorum has the file on disk, or the bucket has it.

        Raises, and then the repository does not have it:
            FileRefused, DiskRefused, BucketFailed, Busy, ReadUnavailable. An exception of ``pieces`` is passed on.
        """
        ...

    def download(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        """Streams a file that the caller found in a register that its client may read (L3). Reading it raises ``NodeError``."""
        ...

    async def unneeded(self, prefix: str, *, delete: bool) -> Sequence[LargeFile]:
        """Returns the bucket's files with this prefix that no node lists. It needs an answer from every node.

        Raises:
            ReadUnavailable, BucketFailed, FileRefused.
        """
        ...


class Locks(Protocol):
    async def lock(self, name: RepositoryName, path: str, *, by: Credential) -> tuple[Outcome, Lock | None]:
        """Locks a path. Returns the outcome with the new lock, or REJECTED with the conflicting lock."""
        ...

    async def unlock(self, name: RepositoryName, lock: Lock, *, by: Credential, force: bool) -> Outcome:
        """Removes a lock. Another user's lock requires ``force`` and ``ADMIN``. The outcome is REJECTED if the lock is gone."""
        ...
