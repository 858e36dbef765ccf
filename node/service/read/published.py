"""Decides which objects a guest may read. A guest has no role in a repository, and may read it only
because it is public or internal.

A guest gets what the visible refs reach, and the heads that pull requests had while guests could
read them. So publishing a repository needs no work, and reveals no commit that was removed earlier,
while its members can still restore such a commit. Every request that names an object by its ID must
be checked here. The assets of draft releases are also withheld from members who may not push.

An unmerged proposal is not published, and neither is a merge queue's candidate that contains one. A
guest who has made a proposal can read its objects, and so it may use none that the guest could not
read before.

A node remembers the objects that it has found to be published, until the access records change. A
clone therefore survives a force push between two of its requests.
"""

import asyncio
import dataclasses
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from msgspec.structs import replace

from node.common.concurrency_limiter import ConcurrencyLimiter, owner_in
from node.common.lru_cache import LruCache
from node.common.ports.errors import PackRefused, ReadUnavailable
from node.common.ports.object_reader import ObjectReader
from node.common.ports.objects import Quarantine
from node.protocol.model.candidate_refs import CANDIDATE_PREFIX
from node.protocol.model.ids import Digest, Oid, Position, RefName, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import HIDDEN_PREFIX
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right, right_of, sign_in_needed
from node.records.pulls import allowance, building
from node.records.pulls.records import Comment
from node.service.access.authorizer import Access
from node.service.read.contents import RepositoryContents

REMEMBERED_MAX = 250_000
"""How many object names a node remembers for all repositories together."""
REFS_INLINE_MAX = 2000
"""More refs than this are listed in a thread."""


class Records(Protocol):
    """What a repository's metadata publishes. Methods raise ``NodeError``."""

    async def pull_heads(self, register: Register) -> Collection[Oid]: ...

    async def proposed_heads(self, register: Register, account: str) -> Collection[Oid]: ...

    async def unmerged_heads(self, register: Register) -> Collection[Oid]:
        """Returns the heads of everybody's unmerged proposals."""
        ...

    async def proposed_candidates(self, register: Register) -> set[RefName]:
        """Returns the candidates of merge queues that may contain an unmerged proposal."""
        ...

    async def released_files(self, register: Register) -> Collection[Digest]: ...

    async def unreleased_files(self, register: Register) -> Collection[Digest]: ...

    def pointer_to(self, register: Register, file: LargeFile) -> Oid:
        """Returns the ID of the pointer that git-lfs and releases write for this file."""
        ...


class _Known:
    """What a node has learned about one repository under one version of the access records."""

    def __init__(self) -> None:
        self.published = set[str]()
        self.position: Position | None = None
        self.tips = frozenset[Oid]()
        """The values of the published refs at ``position``."""
        self.others = dict[str, bool | None]()
        """The verdicts that hold only at ``position``: false, or ``None`` for an absent object."""

    def __len__(self) -> int:
        return 1 + len(self.published) + len(self.others)


class PublishedObjects:
    """Checks the objects that guests ask this node for. Methods raise ``NodeError``."""

    def __init__(
        self, reader: ObjectReader, contents: RepositoryContents, access: Access, records: Records
    ) -> None:
        self._reader = reader
        self._contents = contents
        self._access = access
        self._records = records
        self._known = LruCache[tuple[RepoId, int, object], _Known](REMEMBERED_MAX)
        self._limiter = ConcurrencyLimiter(
            "searches for objects",
            at_once=8,
            at_once_each=4,
            waiting=512,
            wait_s=20,
            charged=owner_in,
        )

    async def advertised(self, register: Register) -> None:
        """Call this when a guest is shown the refs, whose values it may fetch next."""
        await self._known_at(register)

    async def withheld(
        self, register: Register, by: Credential, names: Collection[str]
    ) -> set[str]:
        """Returns those of the full or abbreviated IDs that must appear absent to this client.
        For a guest, that includes the absent ones, so that both get the same answer."""
        if not names or not self._access.is_guest(by, register.repository):
            return set()
        verdicts = await self._verdicts(register, names)
        unpublished = {name for name, is_published in verdicts.items() if is_published is False}
        own = await self._own_heads(register, by) if unpublished else frozenset()
        if own and not unpublished <= own:
            verdicts |= await self._search(register, unpublished, own, with_pulls=False)
        return {name for name, is_readable in verdicts.items() if not is_readable} - own

    async def withheld_refs(self, register: Register, by: Credential) -> set[RefName]:
        """Returns the branches that must appear absent to this client."""
        refs = await self._records.proposed_candidates(register)
        return refs if refs and self._access.is_guest(by, register.repository) else set()

    async def unadvertised_refs(
        self, register: Register, by: Credential, prefixes: Sequence[str] = ()
    ) -> set[RefName]:
        """Returns the branches of which a fetch with these prefixes is not told, so that a clone
        gets no proposal. CI is told of all, because Buildbot begins with ``git clone --branch``.

        Raises ``AccessRefused`` if an anonymous client asks for one by its name. Git sends no
        credential to a public repository until it is refused."""
        repository = register.repository
        refs = await self._records.proposed_candidates(register)
        if by == Credential() and not (self._access.open or refs.isdisjoint(prefixes)):
            raise sign_in_needed("this candidate may contain an unmerged proposal")
        if not refs or self._access.is_guest(by, repository):
            return refs
        who = self._access.judge(by, Right.FETCH, repository).who
        if self._access.open or building.is_builder(self._access.state, who, repository):
            return set()
        named = tuple(each for each in prefixes if each.startswith(CANDIDATE_PREFIX))
        return {ref for ref in refs if not ref.startswith(named)}

    async def is_on_ref(self, register: Register, commit: Oid) -> bool:
        """Whether a published ref reaches the commit."""
        tips = (await self._known_at(register)).tips
        if commit in tips:
            return True
        return (await self._search(register, [commit], tips, with_pulls=False)).get(commit, False)

    async def check_proposed(
        self, register: Register, by: Credential, commit: Oid, quarantine: Quarantine
    ) -> None:
        """Raises ``PackRefused`` if a guest's push needs an object that the guest cannot read."""
        known = (await self._known_at(register)).tips | await self._own_heads(register, by)
        borrowed = await quarantine.borrowed(commit, known)
        if await self.withheld(register, by, borrowed):
            raise PackRefused(Reason.OBJECTS_MISSING.sentence())

    async def _own_heads(self, register: Register, by: Credential) -> frozenset[Oid]:
        account = self._account(by, register.repository)
        return frozenset(await self._records.proposed_heads(register, account) if account else ())

    def _account(self, by: Credential, repository: RepoId) -> str:
        holder = self._access.judge(by, Right.FETCH, repository).who.holder
        return holder if self._access.state.user(holder) else ""

    async def readable(
        self, register: Register, by: Credential, comments: Sequence[Comment]
    ) -> Sequence[Comment]:
        """Returns the comments, without the lines that they quote from withheld commits."""
        anchors = {each.anchor for each in comments if each.anchor}
        commits = {oid for each in anchors for oid in (each.fork, each.head) if oid}
        withheld = await self.withheld(register, by, commits)
        return [_unquoted(each, withheld) for each in comments]

    async def withheld_files(
        self, register: Register, by: Credential, files: Collection[LargeFile]
    ) -> set[Digest]:
        """Returns those of the large files that must appear absent to this client.

        A client that may not push gets no file that only a draft release has. A guest also gets
        none that only a removed commit points to, or that somebody else has uploaded for a
        proposal. Any other file without a pointer may belong to another repository, which stores it
        here through ``lfs.url``.

        An outpost has home's files, but not its releases. So it withholds every file to which its
        refs do not point, and leaves the decision to home.
        """
        repository = register.repository
        if not files or self._sees_drafts(by, repository):
            return set()
        if self._access.state.lists.home_id(repository) != repository:
            verdicts = await self._file_verdicts(register, files)
            return {name for name, is_published in verdicts.items() if not is_published}

        private = set(await self._records.unreleased_files(register))
        is_guest = self._access.is_guest(by, repository)
        if not is_guest:
            files = [file for file in files if file.sha256 in private]
        verdicts = await self._file_verdicts(register, files)
        if is_guest and None in verdicts.values():
            private.update(allowance.uploads_to(self._access.state, repository))
        withheld = {
            name
            for name, is_published in verdicts.items()
            if is_published is False or (is_published is None and name in private)
        }
        if withheld:
            withheld.difference_update(await self._records.released_files(register))
        if withheld and is_guest:
            ledger = allowance.ledger_of(self._access.state, self._account(by, repository))
            withheld.difference_update(ledger.get(repository, allowance.NOTHING).files)
        return withheld

    async def published_files(
        self, register: Register, files: Collection[LargeFile]
    ) -> set[Digest]:
        """Returns those of the files to which a published commit points."""
        verdicts = await self._file_verdicts(register, files)
        return {name for name, is_published in verdicts.items() if is_published}

    async def proposed_files(self, register: Register) -> list[LargeFile]:
        """Returns the unpublished files that proposals point to, or that were uploaded for one."""
        if not register.files:
            return []
        uploads = allowance.uploads_to(self._access.state, register.repository)
        names = {name for name in uploads if name in register.files}
        if heads := await self._records.unmerged_heads(register):
            pointers = await asyncio.to_thread(self._pointers, register)
            found = await self._search(register, pointers, frozenset(heads), with_pulls=False)
            names.update(pointers[oid] for oid, is_reached in found.items() if is_reached)
        if names:
            names.difference_update(await self._records.released_files(register))
            names.difference_update(await self._records.unreleased_files(register))
        files = [register.files[name].file for name in sorted(names)]
        published = await self.published_files(register, files)
        return [file for file in files if file.sha256 not in published]

    def _pointers(self, register: Register) -> dict[str, Digest]:
        listed = register.files.items()
        return {self._records.pointer_to(register, each.file): name for name, each in listed}

    def _sees_drafts(self, by: Credential, repository: RepoId) -> bool:
        """A ticket for downloads allows only reading, so the credential behind it decides."""
        if self._access.open:
            return True
        who = self._access.judge(dataclasses.replace(by, only=None), Right.FETCH, repository).who
        return right_of(self._access.state, who, repository) >= Right.WRITE

    async def _file_verdicts(
        self, register: Register, files: Collection[LargeFile]
    ) -> dict[Digest, bool | None]:
        """Returns the verdict on each file's pointer."""
        if not files:
            return {}
        pointers = {self._records.pointer_to(register, file): file.sha256 for file in files}
        verdicts = await self._verdicts(register, pointers)
        return {name: verdicts[oid] for oid, name in pointers.items()}

    async def _verdicts(self, register: Register, names: Iterable[str]) -> dict[str, bool | None]:
        """Tells whether each object is published. The verdict is ``None`` if it is absent."""
        key = self._key(register)
        known = await self._known_at(register)
        tips = known.tips
        others = known.others
        verdicts: dict[str, bool | None] = dict.fromkeys(names, True)
        doubtful = verdicts.keys() - known.published
        verdicts |= {name: others[name] for name in doubtful if name in others}
        unknown = doubtful - others.keys()
        if not unknown:
            return verdicts

        found = await self._search(register, unknown, tips)
        for name in unknown:
            verdicts[name] = found.get(name)
            if not verdicts[name]:
                others[name] = verdicts[name]
            elif len(name) == register.object_format.oid_digits:
                known.published.add(name)
        self._remember(key, known)
        return verdicts

    async def _search(
        self,
        register: Register,
        names: Collection[str],
        tips: frozenset[Oid],
        *,
        with_pulls: bool = True,
    ) -> Mapping[str, bool]:
        await self._contents.folder(register)
        async with self._limiter.turn(register.repository):
            try:
                found = await self._reader.reached(register, names, tips)
                unreached = [name for name, is_reached in found.items() if not is_reached]
                # The heads come last, because there may be many thousands.
                heads = await self._records.pull_heads(register) if unreached and with_pulls else ()
                if heads:
                    found = {**found, **await self._reader.reached(register, unreached, heads)}
            except PackRefused as error:
                self._contents.doubt(register, str(error))
                raise ReadUnavailable(
                    f"this node cannot search {register.name} now; try again, or ask another node"
                ) from error
        return found

    async def _known_at(self, register: Register) -> _Known:
        key = self._key(register)
        known = self._known.get(key) or _Known()
        if known.position == register.position:
            return known
        unpublished = await self._records.proposed_candidates(register)
        if len(register.refs) > REFS_INLINE_MAX:
            tips = await asyncio.to_thread(_tips_of, register, unpublished)
        else:
            tips = _tips_of(register, unpublished)
        known.position = register.position
        known.tips = tips
        known.others = {}
        known.published |= tips
        self._remember(key, known)
        return known

    def _remember(self, key: tuple[RepoId, int, object], known: _Known) -> None:
        if len(known) > len(known.tips) + REMEMBERED_MAX:
            known.published = set(known.tips)
            known.others = {}
        self._known.put(key, known, len(known))

    def _key(self, register: Register) -> tuple[RepoId, int, object]:
        """Any change of the access records may have made the repository private for a while."""
        return register.repository, register.deleted_at_version, self._access.revision


def _unquoted(comment: Comment, commits: set[str]) -> Comment:
    anchor = comment.anchor
    if anchor is None or commits.isdisjoint((anchor.fork, anchor.head)):
        return comment
    return replace(comment, anchor=replace(anchor, hunk=""))


def _tips_of(register: Register, unpublished: Collection[RefName]) -> frozenset[Oid]:
    refs = (
        ref
        for name, ref in register.refs.items()
        if not (name.startswith(HIDDEN_PREFIX) or name in unpublished)
    )
    return frozenset(oid for ref in refs for oid in (ref.oid, ref.peeled) if oid)
