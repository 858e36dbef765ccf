"""Renames accounts and groups (N8). ``catalog/owner_edits.py`` explains why the steps after the
first change no rights.

Nothing records the progress. Each request looks for what still has a former name, so any node can
continue the work.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from node.cluster.peers.catalog import Catalog
from node.cluster.replica.parts import Environment
from node.common.ports.errors import Busy, NodeError, ReadUnavailable
from node.protocol.model.ids import OwnerId, RepoId
from node.protocol.model.names import RepositoryName
from node.records.access.records import Group, RecordRefused, User
from node.records.access.rules import AccessRefused, Credential, Right
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog import owner_edits, repository_edits, used_names
from node.records.catalog.index import Kind
from node.records.catalog.repository_edits import Tags
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter
from node.service.repositories.transitions import Transitions
from node.service.write.request import Admit

WORK_S = 5.0
"""A request starts no further write after this time."""
AT_ONCE = 16
"""How many repositories move concurrently, and how many in the trash move in one write."""


@dataclass(slots=True)
class RenameProgress:
    """What one request has done."""

    renamed: bool = False
    """Whether this request gave the owner its new name."""
    repositories: int = 0
    steps: int = 0
    """The number of writes that replaced a former name."""
    finished: bool = False
    problems: list[Exception] = field(default_factory=list)
    """Why repositories could not move."""


@dataclass(frozen=True, slots=True)
class OwnerRenames:
    """Serves this node's requests to rename an owner.
    Only cluster admins may, since only they may choose an owner's name."""

    env: Environment
    catalog: Catalog
    access: Access
    writer: RecordWriter
    transitions: Transitions

    async def rename(
        self, old: OwnerId, new: OwnerId, *, by: Credential, reuse_name: bool = False
    ) -> RenameProgress:
        """Renames an owner or continues its rename, for about ``WORK_S``. Repeat the call until the
        result is ``finished``. Without ``reuse_name``, no repository moves to a used name.

        Raises:
            AccessRefused, RecordRefused, NodeError: the steps that were committed stay in effect.
        """
        admit = partial(self.access.require, by, Right.ADMIN)
        actor = (await admit()).name
        ends_at = self.env.clock.now() + WORK_S
        if self.access.open:
            raise RecordRefused(
                "an open cluster has no accounts or groups: rename each repository instead"
            )
        edit = partial(self._renamed, old, new, reuse_name)
        progress = RenameProgress(await self.writer.change(actor, edit, admit) is not None)
        actor = (await admit()).name  # the caller may have renamed its own account
        for former in self.access.state.names_of(new)[1:]:
            await self._replace(former, progress, actor, admit, ends_at, reuse_name)
        await self.access.refresh()
        progress.finished = not any(map(self._remains, self.access.state.names_of(new)[1:]))
        if not (progress.finished or progress.renamed or progress.steps):
            raise next(
                iter(progress.problems),
                Busy(f"other requests keep using the former names of {new}; try again"),
            )
        return progress

    async def why_used(self, name: OwnerId, *, by: Credential, taker: str = "") -> str:
        """Returns why the caller must agree to give an account or a group this name, so that a page
        can ask first. Raises ``RecordRefused`` if the owner ``taker`` cannot be renamed to it."""
        await self.access.require(by, Right.ADMIN)
        await self.access.refresh()
        access = self.access.state
        if taker:
            self._renamed(taker, name, True, access)
        if access.record(name) is not None:
            return ""
        return used_names.why_owner_is_used(access.lists, self.catalog.index, name)

    async def unfinished(self, after: str, limit: int) -> tuple[list[tuple[str, str]], str | None]:
        """Checks the next ``limit`` former names. Returns those that remain in use, each with the
        owner's present name, and where to continue. The caller checks the right to see them."""
        await self.access.try_refresh()
        checked = list(islice(self.access.state.names(Term.RENAMED, after=after), limit))
        found = []
        for former in checked:
            access = self.access.state
            present = access.present_owner(former)
            if isinstance(access.record(present), User | Group) and self._remains(former):
                found.append((former, present))
            await asyncio.sleep(0)
        return found, checked[-1] if len(checked) == limit else None

    def issuers_of(self, group: str) -> list[str]:
        """Returns the issuers whose group mapping in this node's configuration has this name."""
        return [issuer.name for issuer in self.env.config.issuers if group in issuer.filled_groups]

    def _renamed(self, old: str, new: str, reuse_name: bool, access: AccessState) -> Tags:
        """Refuses a name that would bring rights: over its repositories, or for the people whom an
        issuer maps to it."""
        tags = owner_edits.renamed(access, old, new)
        if tags and access.present_owner(new) != old:
            if self._live(new, "") or self._trashed(new):
                raise RecordRefused(
                    f"the name {new} already owns repositories: choose another one, "
                    "or transfer or purge them"
                )
            issuers = self.issuers_of(new)
            if issuers:
                advice = "choose another name, or add that mapping only after the rename"
                raise RecordRefused(
                    f"in node.toml, the issuer {issuers[0]} maps a group to {new}: {advice}"
                )
            if not reuse_name:
                used_names.require_unused(
                    used_names.why_owner_is_used(access.lists, self.catalog.index, new)
                )
        return tags

    async def _replace(
        self,
        former: str,
        progress: RenameProgress,
        actor: str,
        admit: Admit,
        ends_at: float,
        reuse_name: bool,
    ) -> None:
        """Replaces a former name wherever it remains.
        Repositories come first, because their new URLs work only afterwards."""

        def has_time() -> bool:
            has_begun = progress.renamed or progress.steps or progress.problems
            return self.env.clock.now() < ends_at or not has_begun

        after = ""
        while has_time():
            page = self._live(former, after)
            if not page:
                break
            moves = (
                self._move(repository, progress, actor, admit, reuse_name) for _, repository in page
            )
            await asyncio.gather(*moves)
            after = page[-1][0]

        while has_time():
            changed = await self.writer.change(
                actor, lambda now: owner_edits.mentions_replaced(now, former), admit
            )
            if not changed:
                break
            progress.steps += 1

        while has_time():
            trashed = self._trashed(former)
            if not trashed:
                break
            edit = partial(owner_edits.trash_moved, repositories=trashed)
            if not await self.transitions.change(actor, edit, admit):
                break
            progress.steps += 1
            progress.repositories += len(trashed)

    async def _move(
        self,
        repository: RepoId,
        progress: RenameProgress,
        actor: str,
        admit: Admit,
        reuse_name: bool,
    ) -> None:
        """Moves one repository.
        A failure is recorded in ``progress``, so that it does not hold up the others."""

        def edit(access: AccessState) -> Tags:
            listing = access.lists.get(repository)
            if listing is None or listing.state != "live":
                return {}
            name = RepositoryName.parse(owner_edits.present_name(access, listing.name))
            if not reuse_name and name.key in access.lists.entries:
                used_names.require_unused(
                    used_names.why_used(access, str(name), actor, taker=repository)
                )
            step = self.transitions.step("renamed", listing, actor)
            try:
                return repository_edits.renamed(access, repository, name, step, keep_access=True)
            except repository_edits.NameTaken:
                raise RecordRefused(
                    f"cannot move {listing.name}, because {name} exists: rename one of the two"
                ) from None

        try:
            if await self.transitions.change(actor, edit, admit):
                progress.steps += 1
                progress.repositories += 1
            await self.transitions.finish(repository)
        except (RecordRefused, AccessRefused) as error:
            progress.problems.append(error)
        except NodeError as error:
            progress.problems.append(
                ReadUnavailable(f"cannot move {self.catalog.name_of(repository)} yet: {error}")
            )

    def _remains(self, former: str) -> bool:
        return bool(
            self._live(former, "")
            or self._trashed(former)
            or any(owner_edits.mentions(self.access.state, former))
        )

    def _live(self, owner: str, after: str) -> Sequence[tuple[RepoId, RepoId]]:
        """Returns the (name, ID) pairs of an owner's next repositories."""
        return [
            each
            for each in self.catalog.names(after or f"{owner}/", AT_ONCE)
            if each[0].startswith(f"{owner}/")
        ]

    def _trashed(self, owner: str) -> list[RepoId]:
        return self.catalog.index.having(Kind.TRASH_OWNER, owner, "", AT_ONCE)
