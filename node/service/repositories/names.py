"""Creates, renames, deletes and undeletes repositories by editing the list of repositories.

Creating a repository writes its list entry first, then the repository (N1, N2). Every other
operation commits a transition to the list, and returns once ``transitions.py`` has finished that
transition (N5). The same write may begin a transition of the repository's wiki
(``catalog/wiki_edits.py``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from functools import partial

from msgspec import structs

from node.cluster.peers.catalog import live_listing
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.parts import ClusterView, Environment
from node.common.ports.errors import Busy, NodeError, ReadUnavailable, RepositoryAbsent
from node.common.tasks import Tasks, side_by_side
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import RefName, RepoId, digest_of
from node.protocol.model.names import RESTORE_KEY_PREFIX, RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.changes import SettingChange
from node.records.access.protection.protect import of_owner
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM
from node.records.access.rules import (
    CLUSTER,
    SELF,
    AccessRefused,
    Creation,
    Credential,
    Decision,
    Right,
    Ruling,
    Who,
    right_to_record,
)
from node.records.access.state import AccessState
from node.records.catalog import repository_edits as naming
from node.records.catalog import used_names, wiki_edits
from node.records.catalog.index import Kind
from node.records.catalog.owner_edits import present_name
from node.records.catalog.repositories import (
    TRASH_DAYS,
    Listing,
    Lists,
    entry_tag,
    requested_name,
    trash_record,
)
from node.records.catalog.repository_edits import Tags
from node.records.catalog.wiki_edits import WIKI_SUFFIX, Followed
from node.service.access.authorizer import Access
from node.service.read.reads import Consistency, Reads
from node.service.records.notes import with_notes
from node.service.records.writer import NotWritten, RecordWriter
from node.service.repositories.reservations import Reservations
from node.service.repositories.transitions import Transitions, without_position
from node.service.routing import require_local
from node.service.write.quotas import QuotaService
from node.service.write.request import Admit
from node.service.write.unused_key import SEARCHES_MAX, UnusedKey, with_current_search
from node.service.write.writes import Writes

NAMESAKES_MAX = 8
"""When looking up an ``Idempotency-Key``, how many earlier repositories of the same name are
searched."""
TRASH_DAYS_MAX = 3650
UNUSED_CHANGES = 2
"""The history of a repository that was never used has only its creation and the label of its
deletion."""

_Edit = Callable[[AccessState], Tags]
_Holder = tuple[RepoId, Listing | None]


class _SearchOutdated(Exception):
    """The name has changed hands since history was searched for an idempotency key."""


class NameService:
    """Handles this node's requests to change a repository's name or state."""

    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        history: HistoryReader,
        access: Access,
        reads: Reads,
        writes: Writes,
        writer: RecordWriter,
        quotas: QuotaService,
        tasks: Tasks,
    ) -> None:
        self.transitions = Transitions(env, cluster, history, reads, writes, writer, tasks)
        self._reservations = Reservations(self.transitions)
        self._env = env
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._access = access
        self._reads = reads
        self._writes = writes
        self._writer = writer
        self._quotas = quotas

    async def create(
        self,
        name: RepositoryName,
        *,
        by: Credential,
        head: RefName | None,
        key: str | None,
        parent: Register | None = None,
        home: str = "",
        object_format: ObjectFormat | None = None,
        reuse_name: bool = False,
    ) -> Outcome:
        """Creates a repository, or returns REJECTED if it exists. If it was created with the same
        ``key``, returns the original outcome again. Raises ``RecordRefused`` if ``home`` names no
        region. A repository without an ``object_format`` takes the format of its first push.
        Without ``reuse_name``, this may raise ``NameUsed``, as may ``rename`` and ``undelete``."""
        who = await self._access.require(by, Right.ADMIN, Creation(name.owner_id))
        source = parent.repository if parent else ""
        writer = (
            None
            if (await self._access.decide(by, Right.ADMIN, name.owner_id)).answer is Ruling.ALLOWED
            else who
        )
        admit = partial(self.admit_creation if writer else self.admit_name, by, name)
        if home:
            self._cluster.nodes.check_region(home)
        if parent:
            object_format = parent.chosen_format
        try:
            actor = (await admit()).name
            restores = (key or "").startswith(RESTORE_KEY_PREFIX) and self._is_cluster_admin(who)
            reservation = partial(
                self._reservation, name, parent, home, writer, actor, restores, reuse_name
            )
            done = await self._reserve_once(name, key, reservation, actor, admit)
            if done:
                return done
        except Busy, AccessRefused:
            raise
        except NodeError as error:  # a list entry alone does not create a repository
            return self._failed(OutcomeKind.ABORTED, error)
        found = self._catalog.lists.resolve(name)
        if writer and self._access.judge(by, Right.ADMIN, found).answer is not Ruling.ALLOWED:
            taken = Reason.REPOSITORY_EXISTS.sentence(found)
            return Outcome(
                OutcomeKind.REJECTED, self._env.entropy.txn_id(), reason=taken, sent=False
            )
        if parent is None:
            await require_local(found.key)
        outcome = await self._writes.create(
            found, by=by, head=head, key=key, parent=source, object_format=object_format
        )
        if outcome.code is Reason.REPOSITORY_EXISTS:
            return replace(outcome, reason=outcome.code.sentence(found))
        return with_notes(outcome, wiki_edits.adopted(self._access.state, name))

    async def _reserve_once(
        self,
        name: RepositoryName,
        key: str | None,
        reservation: Callable[[], Awaitable[_Edit]],
        actor: str,
        admit: Admit,
    ) -> Outcome | None:
        """Reserves the name, or returns the outcome of an earlier creation with this key.
        The search for the key holds only for as long as the name has the same last holder (D6)."""
        adds_id = False

        def if_unchanged(searched: _Holder, reserve: _Edit, access: AccessState) -> Tags:
            nonlocal adds_id
            if key is not None and _last_holder(access.lists, name) != searched:
                raise _SearchOutdated
            tags = reserve(access)
            adds_id = entry_tag(name.key) in tags and name.key not in access.lists.entries
            return tags

        if key is not None and name.key in self._catalog.lists.entries:
            await self._catalog.refresh()
        for attempt in range(SEARCHES_MAX):
            searched = _last_holder(self._catalog.lists, name)
            if attempt and not self._catalog.lists.holder(name.key):
                await self._writes.require_whole_history(RepositoryName.parse(searched[0]))
            done = await self._done_before(ChangeKind.CREATE, name, key)
            if done:
                return done
            edit = partial(if_unchanged, searched, await reservation())
            with suppress(_SearchOutdated):
                await self._reservations.write(actor, edit, admit)
                # The last call of the edit is the one that was written.
                if adds_id:
                    await self._writes.take_first_round(name.key)
                return None
        raise Busy(f"other requests keep creating and deleting {name}; try again")

    async def _reservation(
        self,
        name: RepositoryName,
        parent: Register | None,
        home: str,
        writer: Who | None,
        actor: str,
        restores: bool,
        reuse_name: bool,
    ) -> _Edit:
        """Returns the edit that reserves the name. A fork is placed on its parent's nodes. If the
        name was used before, the new repository is placed on the old repository's nodes, because
        those nodes store the earlier idempotency keys. ``writer`` is the caller, if it is not an
        admin of the owner. The same write makes it the repository's admin. Only a cluster admin who
        ``restores`` a backup may use an owner's former name, which repeating the rename
        replaces."""
        catalog = self._catalog
        reuse = True
        former = catalog.get(catalog.id_of(name.key))
        home = catalog.home_of(parent.repository) if parent else home
        home = "" if home == self._cluster.nodes.home else home
        if parent and former and former.state not in ("live", "abandoned"):
            location = await self._cluster.locator.find(catalog.id_of(name.key))
            reuse = location.voters.nodes == parent.voters.nodes
        unused = await self._unused(name) if writer or not reuse_name else None

        def is_free_for(access: AccessState, account: str) -> bool:
            """Creating a repository again would let a writer replace the refs that the owner's
            rules forbid it to rewind."""
            before = (
                access.lists.get(access.lists.id_of(each)) for each in access.spellings(name.key)
            )
            evades_rules = (
                any(each not in (None, unused) for each in before)
                and of_owner(access, name.owner_id).rules
            )
            return naming.is_free_for(access, name, account) and not evades_rules

        def reserve(access: AccessState) -> Tags:
            if access.lists.holder(name.key):
                return {}
            if not restores:
                naming.check_present_owner(access, name)
            if writer and not is_free_for(access, writer.holder):
                reason = (
                    f"the name {name} was used before: choose another one, "
                    f"or ask an admin of {name.owner_id} to create it"
                )
                raise AccessRefused(Decision(Ruling.FORBIDDEN, writer, reason))
            pairing = wiki_edits.why_reserved(access, writer, name) if writer else ""
            if writer and pairing:
                reason = f"{pairing}: choose another name, or ask an admin of {name.owner_id}"
                raise AccessRefused(Decision(Ruling.FORBIDDEN, writer, reason))
            if not reuse_name:
                # Bringing back deleted repositories is the purpose of a restore.
                is_harmless = restores or _is_last_holder(access.lists, name, unused)
                counts_deleted = not (is_harmless or self._access.open)
                used_names.require_unused(
                    used_names.why_used(access, str(name), actor, counts_deleted=counts_deleted)
                )
            placed_by = catalog.placement_id(
                parent.repository if parent else catalog.id_of(name.key)
            )
            voters = parent.voters if parent else catalog.place(placed_by, home)
            listing = Listing(
                voters.nodes,
                placed_by=placed_by if parent or name.key in access.lists.entries else "",
                home=home,
            )
            suffix = self._env.entropy.txn_id()[-8:]
            creator = writer.holder if writer else ""
            return naming.created(access, name, listing, suffix, reuse=reuse, creator=creator)

        return reserve

    async def why_used(self, name: RepositoryName, *, by: Credential, taker: str = "") -> str:
        """Returns why the caller must agree to reuse this name, so that a page can ask first.
        ``taker`` is the ID of the repository that would get the name, unless that is a new one.
        Raises ``RecordRefused`` if that repository cannot have the name at all."""
        decision = await self._access.decide(by, Right.ADMIN, Creation(name.owner_id))
        if decision.answer is not Ruling.ALLOWED:
            return ""
        await self._access.refresh()
        unused = None if taker else await self._unused(name)
        access = self._access.state
        if taker:
            naming.check_present_owner(access, name)
            naming.check_untaken(access, name, taker)
        why = partial(
            used_names.why_used,
            access,
            actor=decision.who.name,
            counts_deleted=not (unused or self._access.open),
        )
        reason = why(str(name), taker=taker)
        if reason or not taker:
            return reason
        if access.lists.is_live(taker):
            found = wiki_edits.wiki_of(access, access.lists.name_of(taker))
            wiki = found and access.lists.id_of(found)
        else:
            wiki = wiki_edits.trashed_with(access.lists, RepoId(taker))
        return why(f"{name}{WIKI_SUFFIX}", taker=wiki) if wiki else ""

    async def _unused(self, name: RepositoryName) -> Listing | None:
        """Returns the listing of the last repository of this name, if it was moved to the trash
        without any other change."""
        repository = self._catalog.id_of(name.key)
        listing = self._catalog.get(repository)
        if listing and listing.state == "trash" and listing.pending:
            await self.transitions.finish(repository)
            listing = self._catalog.get(repository)
        if listing is None or listing.state != "trash" or listing.pending:
            return None
        found = await self._cluster.locator.find(repository, fresh=True)
        return (
            listing if found.position.version - found.deleted_at_version == UNUSED_CHANGES else None
        )

    async def delete(
        self, name: RepositoryName, *, by: Credential, key: str | None, permanent: bool = False
    ) -> Outcome:
        """Deletes a repository.
        Moves it to the trash if the trash is enabled and ``permanent`` is false."""
        admit = partial(self._access.require, by, Right.ADMIN, name)
        who = await admit()
        version_on_arrival = self._catalog.version
        actor = who.name
        now = await self._env.clock.refreshed()

        def edit(access: AccessState) -> Followed:
            listing = live_listing(access.lists, name)
            # The caller may think that the old name is a separate copy.
            if listing.key != requested_name(name).key:
                reason = (
                    f"the repository was renamed to {listing.name}, "
                    "and can be deleted only by that name"
                )
                raise AccessRefused(Decision(Ruling.HIDDEN, who, reason))
            if access.lists.trash_days and not permanent and name.owner_id != SYSTEM:
                return wiki_edits.deleted(
                    access, who, name.key, self.transitions.trashing(listing, actor, key, now)
                )
            return wiki_edits.deleted(
                access, who, name.key, self.transitions.step("erased", listing, actor, key)
            )

        async def search_and_write() -> Outcome:
            unused = None
            if key is not None:
                await self._catalog.refresh()
                # The list orders deletions, so it gets a key too (D6).
                list_key = f"delete {digest_of(requested_name(name).key, key)}"
                unused = UnusedKey(list_key, self._catalog.version)
            done = await self._done_before(ChangeKind.DELETE, requested_name(name), key)
            if done:
                return done
            if unused:
                await self._writes.require_history(ACCESS_REPOSITORY, since=version_on_arrival)
                if await self._writes.done_before(ChangeKind.UPDATE, ACCESS_REPOSITORY, unused.key):
                    raise _already_deleted(name)
            await self._prepare(name)
            return await self._decided(name.key, who, edit, admit, unused, refreshed=True)

        try:
            return await with_current_search(search_and_write)
        except Busy, AccessRefused:
            raise
        except NodeError as error:
            return self._failed(
                OutcomeKind.REJECTED
                if isinstance(error, RepositoryAbsent)
                else OutcomeKind.ABORTED,
                error,
            )

    async def rename(
        self,
        name: RepositoryName,
        new: RepositoryName,
        *,
        by: Credential,
        keep_access: bool = False,
        confirmed: bool = False,
        reuse_name: bool = False,
    ) -> Outcome | None:
        """Renames a repository, which requires ``ADMIN`` on both owners.
        Returns ``None`` if it already has that name. ``confirmed`` means that this request has just
        read both the repository and the access records from a majority."""

        async def admit() -> Who:
            await self._access.require(by, Right.ADMIN, name)
            await self.admit_name(by, RepositoryName.parse(self._catalog.name_of(name.key)))
            return await self.admit_name(by, new)

        def edit(access: AccessState) -> Followed:
            listing = live_listing(access.lists, name)
            naming.check_present_owner(access, new)
            step = self.transitions.step("renamed", listing, who.name)
            return wiki_edits.renamed(access, name.key, new, step, keep_access=keep_access)

        who = await admit()
        if confirmed:
            await self._check_exists(name, fresh=False)
        else:
            await self._prepare(name)
        wiki = wiki_edits.wiki_of(self._access.stored, self._catalog.name_of(name.key))
        with await self._quotas.reserve_transfer(
            name.key, new.owner_id, wiki and self._catalog.id_of(wiki)
        ):
            checked = edit if reuse_name else partial(self._if_unused, name.key, who, edit)
            return await self._transition(name.key, who, checked, admit, refreshed=True)

    # ------------------------------------------------------------ the trash

    async def trash(
        self, by: Credential, after: str, limit: int, owner: str = ""
    ) -> Sequence[tuple[RepoId, Listing]]:
        """Returns the trashed repositories that the caller may undelete, sorted by ID and
        optionally filtered by ``owner``."""
        who = await self._access.require(by, Right.FETCH, SELF)
        await self._access.refresh()
        access = self._access.state
        catalog = self._catalog
        if not owner and self._is_cluster_admin(who):
            ids = [key for _, key in catalog.index.page(Kind.TRASH, after, limit)]
            return [(key, listing) for key in ids if (listing := catalog.get(key))]
        found: dict[RepoId, Listing] = {}
        owners = (
            [access.present_owner(owner)] if owner else (who.holder, *access.groups_of(who.holder))
        )
        for each in (name for present in owners for name in access.names_of(present)):
            if right_to_record(self._access.state, who, RepoId(f"{each}/")) >= Right.ADMIN:
                trashed = catalog.index.having(Kind.TRASH_OWNER, each, after, limit)
                ids = sorted({*found, *trashed})[:limit]
                found = {
                    key: listing for key in ids if (listing := found.get(key) or catalog.get(key))
                }
                await asyncio.sleep(0)
        return list(found.items())

    async def undelete(
        self,
        repository: RepoId,
        new: RepositoryName | None,
        *,
        by: Credential,
        reuse_name: bool = False,
    ) -> Outcome:
        """Restores a repository from the trash, under the name ``new`` if given and otherwise under
        its last name."""

        async def admit() -> Who:
            who = await self._admit_trash(by, repository)
            return await self.admit_name(by, new) if new else who

        def edit(access: AccessState) -> Followed:
            listing = _trashed(access.lists, repository)
            name = new or RepositoryName.parse(present_name(access, listing.name))
            naming.check_present_owner(access, name)
            return wiki_edits.undeleted(
                access, repository, name, self.transitions.step("undeleted", listing, who.name)
            )

        who = await admit()
        wiki = wiki_edits.trashed_with(self._catalog.lists, repository)
        with (
            await self._quotas.reserve_transfer(repository, new.owner_id, wiki)
            if new
            else nullcontext()
        ):
            checked = edit if reuse_name else partial(self._if_unused, repository, who, edit)
            return await self._decided(repository, who, checked, admit)

    async def purge(self, repository: RepoId, *, by: Credential) -> Outcome:
        """Erases a repository in the trash."""

        def edit(access: AccessState) -> Followed:
            listing = _trashed(access.lists, repository)
            return wiki_edits.purged(
                access, repository, self.transitions.step("erased", listing, who.name)
            )

        admit = partial(self._admit_trash, by, repository)
        who = await admit()
        return await self._decided(repository, who, edit, admit)

    async def set_trash_days(self, days: int, *, by: Credential) -> None:
        """Sets how long newly deleted repositories stay in the trash.
        Raises ``ReadUnavailable`` if the write fails."""
        actor = (await self._access.require(by, Right.ADMIN)).name
        record = trash_record(days)
        await self._writer.update(
            actor,
            lambda lists: {} if lists.cluster.get(TRASH_DAYS) == record else {TRASH_DAYS: record},
        )

    # ------------------------------------------------------------ shared steps

    async def admit_name(self, by: Credential, name: RepositoryName) -> Who:
        """Requires admin rights on the name's owner.
        Rights on an earlier repository with the same name do not count."""
        return await self._access.require(
            by, Right.ADMIN, name.key if name.key == ACCESS_REPOSITORY.key else name.owner_id
        )

    async def admit_creation(self, by: Credential, name: RepositoryName) -> Who:
        """Like ``admit_name``, but also admits the writers of a group that lets them create
        repositories."""
        return await self._access.require(by, Right.ADMIN, Creation(name.owner_id))

    def _if_unused(
        self,
        repository: RepoId,
        who: Who,
        edit: Callable[[AccessState], Followed],
        access: AccessState,
    ) -> Followed:
        """Raises ``NameUsed`` if the edit gives the repository or its wiki a used name.
        An open cluster has no private history that a deleted repository's clones could publish."""
        made = edit(access)
        moved = filter(None, (repository, made.wiki))
        used_names.require_unused(
            used_names.why_moves_are_used(
                access, made.tags, moved, who.name, counts_deleted=not self._access.open
            )
        )
        return made

    def _is_cluster_admin(self, who: Who) -> bool:
        return right_to_record(self._access.state, who, CLUSTER) >= Right.ADMIN

    async def _admit_trash(self, by: Credential, repository: RepoId) -> Who:
        """Requires admin rights on the account that owns a trashed repository.
        Rights on the repository alone do not count."""
        return await self._access.require(by, Right.ADMIN, RepositoryName.parse(repository))

    async def _prepare(self, name: RepositoryName) -> None:
        """Asks a majority for both the repository and the list."""
        await side_by_side(self._check_exists(name), self._access.refresh_for_write())

    async def _check_exists(self, name: RepositoryName, *, fresh: bool = True) -> None:
        """Checks that the repository exists, and that enough of its voters are reachable to finish
        the change."""
        await self._reads.require_exists(name, Consistency.LINEARIZABLE)
        # The rounds for the list and the label are claimed beside the read (C13).
        await self._writes.expect_write(ACCESS_REPOSITORY)
        await self._writes.expect_write(name)
        found = await self._cluster.locator.find(name.key, fresh=fresh)
        if not found.exists:
            raise RepositoryAbsent(f"repository {requested_name(name)} does not exist")
        down = sorted(self._cluster.peers.heartbeats.unanswering.intersection(found.voters.nodes))
        # A majority has just answered.
        live = max(len(found.voters.nodes) - len(down), found.voters.majority)
        quorum = self._cluster.nodes.quorum(name.key, found.voters)
        if live < quorum:
            raise ReadUnavailable(
                f"quorum not reachable ({live}/{quorum}): {', '.join(down)} unreachable; "
                "nothing was sent"
            )

    async def _decided(
        self,
        repository: RepoId,
        who: Who,
        edit: Callable[[AccessState], Followed],
        admit: Callable[[], Awaitable[Who]],
        unused: UnusedKey | None = None,
        *,
        refreshed: bool = False,
    ) -> Outcome:
        outcome = await self._transition(repository, who, edit, admit, unused, refreshed=refreshed)
        assert outcome is not None, "a change of state is always written"
        return outcome

    async def _transition(
        self,
        repository: RepoId,
        who: Who,
        edit: Callable[[AccessState], Followed],
        admit: Callable[[], Awaitable[Who]],
        unused: UnusedKey | None = None,
        *,
        refreshed: bool = False,
    ) -> Outcome | None:
        """Writes and finishes a transition. Returns ``None`` if nothing changes."""
        made = Followed({})
        changes = list[SettingChange]()

        def tags(access: AccessState) -> Tags:
            nonlocal made
            made = edit(access)
            changes[:] = naming.transfer_changes(
                access, who, made.tags, filter(None, (repository, made.wiki))
            )
            return made.tags

        # The label's round is claimed while the list is written (C13).
        await self._writes.expect_write(RepositoryName.parse(repository))
        try:
            written = await self.transitions.change(
                who.name, tags, admit, unused, refreshed=refreshed
            )
        except NotWritten as error:
            return without_position(error.outcome)
        if written is None:
            return None
        try:
            outcome = await self.transitions.complete(repository, written)
            if made.wiki:
                await self.transitions.finish(made.wiki, early=True)
            return with_notes(outcome, made.notes, changes)
        except NodeError as error:
            reason = (
                "the change is recorded, and will be completed when the repository's voters "
                f"answer ({error})"
            )
            return replace(without_position(written), kind=OutcomeKind.UNKNOWN, reason=reason)

    async def _done_before(
        self, kind: ChangeKind, name: RepositoryName, key: str | None
    ) -> Outcome | None:
        """Returns the outcome of an earlier request with this key, so that a retry cannot affect a
        newer repository."""
        repository = self._catalog.id_of(name.key)
        if key is None:
            return None
        for _ in range(NAMESAKES_MAX):
            listing = self._catalog.get(repository)
            if listing is None:
                break
            # The list may be ahead of this node's copy.
            if listing.state != "abandoned" and (listing.last or kind is ChangeKind.DELETE):
                await self._writes.catch_up(RepositoryName.parse(repository))
            done = await self._writes.done_before(kind, RepositoryName.parse(repository), key)
            if done:
                return done
            # This node has no copy of the repository's history.
            if listing.last and listing.last.key == key:
                raise _already_deleted(name)
            repository = RepoId(listing.follows)
        return None

    def _failed(self, kind: OutcomeKind, error: NodeError) -> Outcome:
        if isinstance(error, NotWritten) and error.outcome.kind is kind:
            return error.outcome
        return Outcome(
            kind,
            self._env.entropy.txn_id(),
            self._env.config.write_quorum,
            reason=error.sentence,
            sent=False,
        )


def _already_deleted(name: RepositoryName) -> RepositoryAbsent:
    return RepositoryAbsent(f"{name} was already deleted by a request with this idempotency key")


def _last_holder(lists: Lists, name: RepositoryName) -> _Holder:
    """Omits ``pending``, which the reservation itself may clear."""
    repository = lists.id_of(name.key)
    listing = lists.get(repository)
    return repository, listing and structs.replace(listing, pending=False)


def _is_last_holder(lists: Lists, name: RepositoryName, listing: Listing | None) -> bool:
    return listing is not None and lists.get(lists.id_of(name.key)) == listing


def _trashed(lists: Lists, repository: RepoId) -> Listing:
    """Returns the list entry. Raises ``RepositoryAbsent`` if the repository is not in the trash."""
    listing = lists.get(repository)
    if listing is None or listing.state != "trash":
        raise RepositoryAbsent(f"{repository} is not in the trash")
    return listing
