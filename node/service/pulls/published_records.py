"""What pull requests and releases add to the objects that a guest may read."""

from node.protocol.model.candidate_refs import CANDIDATE_PREFIX, CandidateName
from node.protocol.model.ids import Digest, Oid, RefName
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.service.access.authorizer import Access
from node.service.metadata.commits import pointer_to
from node.service.metadata.releases import read_releases, unreleased_files
from node.service.metadata.store import MetadataStore
from node.service.pulls.reads import head_tip, tip_of
from node.service.pulls.store import CLOSED_REFS, OPEN_REFS, PullStore


class PublishedRecords:
    """Implements ``read.published.Records``."""

    def __init__(self, metadata: MetadataStore, pulls: PullStore, access: Access) -> None:
        self._metadata = metadata
        self._pulls = pulls
        self._access = access

    async def pull_heads(self, register: Register) -> set[Oid]:
        """An open pull request whose branch exists has that branch as its head, which may have
        moved since the record was written. A head that left its branch while the repository was
        less widely readable stays with the members."""
        published = {"public", self._access.state.repository(register.repository).visibility}
        entries = await self._pulls.entries(register, (*OPEN_REFS, *CLOSED_REFS))
        summaries = (entry.summary for entry in entries)
        return {
            each.head_oid
            for each in summaries
            if each.visibility in published
            if not (each.proposal and each.state != "merged")
            if not (each.state == "open" and head_tip(register, each))
        }

    async def proposed_heads(self, register: Register, account: str) -> set[Oid]:
        """A removed proposal's head is a commit of its base, which may have been removed since."""
        names = set(self._access.state.names_of(account))
        indexes = await self._pulls.indexes(register, (*OPEN_REFS, *CLOSED_REFS))
        return {
            each.head_oid
            for summaries in indexes
            for each in summaries
            if each.proposal and each.proposal.author in names and not each.is_removed
        }

    async def unmerged_heads(self, register: Register) -> set[Oid]:
        indexes = await self._pulls.indexes(register, (*OPEN_REFS, *CLOSED_REFS))
        return {
            each.head_oid
            for summaries in indexes
            for each in summaries
            if each.proposal and each.state != "merged" and not each.is_removed
        }

    async def proposed_candidates(self, register: Register) -> set[RefName]:
        """A candidate contains those before it, and outlasts them until it is built again. So it is
        free of proposals only if the candidates of other pull requests connect it to its base.

        One without a marker is older than proposals, or is an outpost's copy of a free one."""
        refs = register.refs
        if CANDIDATE_PREFIX.removesuffix("/") not in refs.folders:
            return set()
        names = {ref: name for ref in refs if (name := CandidateName.parse(ref))}
        doubtful = {ref for ref, name in names.items() if name.marker in refs}
        of_branches = set[RefName]()
        for ref in doubtful:
            entry = await self._pulls.entry(register, names[ref].number)
            if entry and not entry.summary.proposal:
                of_branches.add(ref)

        parents = {tip_of(register, name.base) for name in names.values()}
        while True:
            parents.update(refs[ref].oid for ref in names.keys() - doubtful)
            connected = {ref for ref in of_branches & doubtful if names[ref].suffix in parents}
            if not connected:
                return doubtful
            doubtful -= connected

    async def released_files(self, register: Register) -> set[Digest]:
        releases = await read_releases(self._metadata, register)
        return {asset.sha256 for each in releases if not each.draft for asset in each.assets}

    async def unreleased_files(self, register: Register) -> set[Digest]:
        return await unreleased_files(self._metadata, register)

    def pointer_to(self, register: Register, file: LargeFile) -> Oid:
        pointer = pointer_to(file)
        blob = b"blob %d\0%b" % (len(pointer), pointer)
        return Oid(register.object_format.hasher(blob).digest().hex())
