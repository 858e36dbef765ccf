"""Finds out whether the cluster can deliver a large file (L8).

A repository's list of files shows only that a file was uploaded once. So every answer that a client
or an operator acts on comes from ``FileAvailability.check``, which looks for the file itself: on
this node's disk and then on the peers', or in the bucket.

The check does not read the content. A damaged copy counts until a download or a scrub has found
the damage.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import batched

from node.cluster.peers.fan_out import ask_peers
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.transfer.bucket_copies import BucketCopies
from node.cluster.replica.transfer.file_copies import FileCopies
from node.common.ports.errors import FileLost, ReadUnavailable, StorageError
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.protocol.queries import FILES_MAX, FileQuery

PEER_S = 5.0
"""How long a peer may take to answer about one page of files."""
REPAIR_ADVICE = "in a clone that has it, run git lfs push --all origin"


@dataclass(slots=True)
class Unavailable:
    """The files that the cluster cannot deliver at present."""

    lost: set[LargeFile] = field(default_factory=set)
    """No node has these files, or the bucket has no intact copy."""
    unknown: set[LargeFile] = field(default_factory=set)
    """These files were not found, but a place that should have them could not be searched."""
    reason: str = ""
    """Why files are unknown."""

    @property
    def files(self) -> set[LargeFile]:
        return self.lost | self.unknown

    def require_known(self) -> None:
        if self.unknown:
            name = min(file.sha256 for file in self.unknown)
            raise ReadUnavailable(
                f"cannot tell whether large file {name[:10]} still exists: {self.reason}; try again"
            )


class FileAvailability:
    """Looks for large files wherever a download would look for them."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        peers: Peers,
        copies: FileCopies,
        in_bucket: BucketCopies,
    ) -> None:
        self.in_bucket = in_bucket
        self._me = env.config.me
        self._storage = storage
        self._peers = peers
        self._copies = copies

    async def check(self, register: Register, files: Collection[LargeFile]) -> Unavailable:
        """Returns those of a repository's ``files`` that cannot be delivered.
        Raises ``BucketFailed``."""
        found = Unavailable()
        for page in batched(files, FILES_MAX, strict=False):
            await self._check_disks(register, [file for file in page if not file.upload], found)
            await self._check_bucket([file for file in page if file.upload], found)
        return found

    async def require(self, register: Register, file: LargeFile) -> None:
        """Raises ``FileLost``, ``ReadUnavailable`` or ``BucketFailed`` unless the file can be
        delivered."""
        found = await self.check(register, [file])
        found.require_known()
        if found.lost:
            raise FileLost(f"the cluster has lost this large file: {REPAIR_ADVICE}")

    async def was_damaged(self, register: Register, file: LargeFile) -> bool:
        """Whether a node may recently have sent damaged bytes of this file.
        Voters that do not answer are left out."""
        if await self._copies.recent_damage.includes(file):
            return True
        replies = await ask_peers(
            self._peers, FileQuery((file,)), timeout_s=PEER_S, among=register.voters.nodes
        )
        return any(file.sha256 in report.damaged for report in replies.by_node.values())

    async def _check_bucket(self, files: Sequence[LargeFile], found: Unavailable) -> None:
        if files and self.in_bucket.is_configured:
            found.lost |= await self.in_bucket.lost(files)
        elif files:
            found.unknown.update(files)
            found.reason = f"it is in a bucket, but {self._me} has no lfs_store configured"

    async def _check_disks(
        self, register: Register, files: Sequence[LargeFile], found: Unavailable
    ) -> None:
        """Asks this node's disk, then the repository's voters, and then all other nodes.
        Only the voters must have the files, so only their silence leaves the result unknown."""
        voters = self._peers.others.intersection(register.voters.nodes)
        unsearched = set(voters)
        try:
            sought = set(await self._storage.store.files.lacking(files))
        except StorageError:
            sought = set(files)
            unsearched.add(self._me)

        for among in (voters, self._peers.others - voters):
            if sought:
                query = FileQuery(tuple(sought))
                replies = await ask_peers(self._peers, query, timeout_s=PEER_S, among=among)
                held = {name for report in replies.by_node.values() for name in report.held}
                sought = {file for file in sought if file.sha256 not in held}
                unsearched.difference_update(replies.by_node)

        if sought and unsearched:
            found.unknown |= sought
            found.reason = f"no answer from {', '.join(sorted(unsearched))}"
        else:
            found.lost |= sought
