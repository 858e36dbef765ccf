"""Lists the effects of disabling or removing an account or a group, and revokes or hands over what
is left. The command, REST and the web UI all use ``Offboarding.page``. Every method needs a cluster
admin.

A page examines at most ``EXAMINED_MAX`` records or entries, so it may be empty although more
follow. Its cursor consists of the number of a section and a position in it.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import NamedTuple

from node.access.changes import SettingChange, changes_of
from node.access.edit import edited
from node.access.offboarding.effects import Effect, Patch, joined
from node.access.offboarding.removed import removed_names
from node.access.offboarding.survey import Section, Survey
from node.access.records import Group, RecordRefused, Removed, User, tag_of
from node.access.rules import Credential, Right
from node.catalog.index import Kind
from node.config import Config
from node.ports.journal import Journal
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.queries import HOLDERS_MAX, LockQuery
from node.replica.parts import ClusterView
from node.service.access.authorizer import Access
from node.service.admin.access_edits import AccessEdits
from node.service.admin.lists import ListWriter, NotWritten
from node.service.lfs.locks import LockService
from node.service.offboarding.cleanup import Cleanup
from node.service.offboarding.held_locks import held_locks
from node.service.offboarding.patches import trash_changes, trash_patched, write_in_steps
from node.service.read.directory import Directory

EXAMINED_MAX = 1000
SETTLED_MAX = 100
"""About how many effects one call of ``settle`` handles."""
REMOVED_MAX = HOLDERS_MAX // 2
"""How many removed names one call of ``leftovers`` examines.
Their former names must fit into the same query for locks."""

_Found = AsyncGenerator[tuple[str, list[Effect]], None]


class OwnerAbsent(RecordRefused):
    """No account or group has ever had this name."""


@dataclass(frozen=True, slots=True)
class OffboardingRequest:
    """What is to happen to an account or a group, and to what it leaves behind."""

    name: str
    removing: bool
    revoke: bool = False
    successor: str = ""


class EffectPage(NamedTuple):
    kind: str
    """One of ``user``, ``group``, ``removed`` and ``unreadable``."""
    effects: list[Effect]
    next: str | None
    changes: Sequence[SettingChange] = ()
    """What the departure would change in the records, or what ``settle`` has changed."""


class Offboarding:
    def __init__(
        self,
        config: Config,
        journal: Journal,
        cluster: ClusterView,
        access: Access,
        edits: AccessEdits,
        writer: ListWriter,
        directory: Directory,
        locks: LockService,
        cleanup: Cleanup,
    ) -> None:
        self._config = config
        self._journal = journal
        self._cluster = cluster
        self._access = access
        self._edits = edits
        self._directory = directory
        self._locks = locks
        self._cleanup = cleanup
        self._writer = writer

    async def page(
        self, by: Credential, departure: OffboardingRequest, cursor: str, limit: int
    ) -> EffectPage:
        """Returns about ``limit`` effects, and the changes that ``settle`` would make for them. The
        first page also has the disabling or the removal itself. Raises ``AccessRefused``,
        ``RecordRefused`` and ``NodeError``."""
        await self._admit(by)
        survey = self._survey(departure)
        page = await self._page(survey, cursor, limit)
        access = survey.access
        changes = list[SettingChange]()
        own = (
            [] if cursor else [(departure.name, None if departure.removing else {"disabled": True})]
        )
        for name, fields in (*own, *_remedies(departure, page.effects, in_trash=False).items()):
            changes += changes_of(access, edited(access, {name: fields}))
            await asyncio.sleep(0)
        for key, fields in _remedies(departure, page.effects, in_trash=True).items():
            changes += trash_changes(access, RepoId(key), fields)
        return page._replace(changes=changes)

    async def settle(
        self, by: Credential, departure: OffboardingRequest, cursor: str
    ) -> EffectPage:
        """Applies the departure's remedies to one page, and returns the effects that had one. It
        neither disables nor removes. After an error, some remedies may have been applied, and the
        call can be repeated."""
        await self._access.require(by, Right.ADMIN)
        await self._access.require_fresh()
        survey = self._survey(departure)
        page = await self._page(survey, cursor, SETTLED_MAX)
        changes = await write_in_steps(
            self._edits, by, _remedies(departure, page.effects, in_trash=False), survey.access
        )
        admit = partial(self._access.require, by, Right.ADMIN)
        for key, fields in _remedies(departure, page.effects, in_trash=True).items():
            await self._writer.change(
                (await admit()).name,
                partial(trash_patched, RepoId(key), fields, survey.access),
                admit,
            )
            changes += trash_changes(survey.access, RepoId(key), fields)
        for repository, lock in (
            effect.lock for effect in page.effects if effect.lock and departure.revoke
        ):
            name = survey.access.lists.resolve(
                RepositoryName.parse(survey.access.lists.name_of(repository))
            )
            outcome = await self._locks.unlock(name, lock, by=by, force=True)
            # A rejection means that the lock is gone.
            if outcome.kind not in (OutcomeKind.COMMITTED, OutcomeKind.REJECTED):
                raise NotWritten(outcome)
        if page.next is None:
            self._cleanup.on_removal(departure.name)
        return page._replace(
            effects=list(filter(remedy_of(departure), page.effects)), changes=changes
        )

    async def leftovers(
        self, by: Credential, after: str
    ) -> tuple[dict[str, list[Effect]], str | None]:
        """Examines the next removed names. Returns, for each that has left something to revoke or
        hand over, such effects on its first page, and the name after which to continue."""
        await self._admit(by)
        access = self._access.state
        now = self._access.now
        level = self._journal.levels.current.active
        names = list(islice(removed_names(access, after), REMOVED_MAX))
        surveys = {name: Survey(access, name, now, level, removing=True) for name in names}
        found: dict[str, list[Effect]] = {}
        examined = 0
        for name, survey in surveys.items():
            effects = (await self._page(survey, "", EXAMINED_MAX, with_locks=False)).effects
            found[name] = [effect for effect in effects if effect.revocable or effect.handover]
            examined += len(effects)
            if examined >= EXAMINED_MAX:
                break

        holders = {former: surveys[name] for name in found for former in surveys[name].names}
        query = LockQuery(tuple(islice(holders, HOLDERS_MAX)))
        locks = (await held_locks(self._journal, self._cluster, query)).locks if found else ()
        for repository, lock in locks:
            holder = holders.get(lock.holder)
            if holder and access.lists.is_live(repository):
                found[holder.name].append(holder.locked(repository, lock))

        more = len(found) < len(names) or len(names) == REMOVED_MAX
        continue_after = max(found) if more else None
        return {name: effects for name, effects in found.items() if effects}, continue_after

    async def _admit(self, by: Credential) -> None:
        await self._access.require(by, Right.ADMIN)
        # Refresh if possible; without a majority, local records are still useful.
        await self._access.try_refresh()

    def _survey(self, departure: OffboardingRequest) -> Survey:
        access = self._access.state
        name = departure.name
        successor = departure.successor
        record = access.record(name)
        if isinstance(record, Removed) and record.renamed_to:
            raise RecordRefused(record.refusal(name))
        if record is None and tag_of(name) not in access.unreadable:
            raise OwnerAbsent(f"there is no account or group {name}")
        if not (departure.removing or isinstance(record, User)):
            raise RecordRefused(f"{name} is not an account, so it cannot be disabled")
        present = access.present_owner(successor)
        if present != successor:
            raise RecordRefused(
                f"cannot hand over to {successor}, which was renamed to {present}: use that name"
            )
        if successor:
            user = None if successor == name else access.user(successor)
            if user is None or user.disabled:
                advice = "choose another account, which must be enabled"
                raise RecordRefused(f"cannot hand over to {successor}: {advice}")
        level = self._journal.levels.current.active
        return Survey(
            access, name, self._access.now, level, removing=departure.removing, successor=successor
        )

    async def _page(
        self, survey: Survey, cursor: str, limit: int, *, with_locks: bool = True
    ) -> EffectPage:
        sections: list[Callable[[Survey, str], _Found]] = [
            self._configured,
            *map(
                _paced, (Survey.own, Survey.created, self._created_in_trash, self._created_in_parts)
            ),
            *map(_paced, (Survey.hooks, Survey.groups)),
            self._records,
            self._trash,
            *([self._held_locks] if with_locks else []),
        ]
        first, _, after = (cursor or "0").partition(" ")
        if first not in map(str, range(len(sections))):
            raise RecordRefused("the cursor is not valid: use a cursor from an earlier response")
        kind = str(survey.record.__struct_config__.tag) if survey.record else "unreadable"
        effects: list[Effect] = []
        examined = 0
        for number, section in islice(enumerate(sections), int(first), None):
            async with aclosing(section(survey, after)) as positions:
                async for position, found in positions:
                    effects += found
                    examined = examined + 1
                    if examined >= EXAMINED_MAX or len(effects) >= limit:
                        return EffectPage(kind, effects, f"{number} {position}")
            after = ""
        return EffectPage(kind, effects, None)

    # ------------------------------------------------- the sections that need more than the records

    async def _configured(self, survey: Survey, after: str) -> _Found:
        """The effects that depend on the nodes' configuration, or on outposts."""
        if after:
            return
        name = survey.name
        record = survey.record
        effects = []
        for issuer in self._config.issuers if survey.removing else ():
            if isinstance(record, User) and issuer.create_accounts and issuer.name in record.links:
                text = (
                    f"the person can sign in with {issuer.name} and get a new account, "
                    f"unless {issuer.name} refuses them"
                )
                effects.append(Effect("survives", "login", name, issuer.name, text))
            if name in issuer.filled_groups:
                text = (
                    f"the groups setting of the issuer {issuer.name} in node.toml "
                    f"still names {name}"
                )
                effects.append(Effect("unusable", "setting", name, issuer.name, text))
        if isinstance(record, User) and self._cluster.catalog.index.page(Kind.OUTPOSTS, "", 1):
            text = f"any push by {name} that is still at an outpost: it becomes a conflict ref"
            effects.append(Effect("stops", "cluster", "", "outposts", text))
        yield "!", effects

    async def _records(self, survey: Survey, after: str) -> _Found:
        owned = [await self._owned(owner, after) for owner in survey.owners]
        async for each in _paced(lambda survey, after: survey.records(after, owned))(survey, after):
            yield each

    async def _owned(self, owner: str, after: str) -> Sequence[str]:
        """Returns at least as many of the owner's repositories as one page can examine, unless
        there are no more."""
        found: list[str] = []
        async with aclosing(self._directory.names(f"{owner}/", after=after)) as pages:
            async for page in pages:
                found += (name for name, _ in page)
                if len(found) >= EXAMINED_MAX:
                    break
        return found

    async def _trash(self, survey: Survey, after: str) -> _Found:
        for key in self._trashed(Kind.TRASH_OWNER, survey.names, after):
            yield key, [survey.in_trash(key)]
            await asyncio.sleep(0)

    def _created_in_trash(self, survey: Survey, after: str) -> Section:
        return (
            (key, survey.created_in_trash(key))
            for key in self._trashed(Kind.TRASH_MAKER, survey.names, after)
        )

    def _created_in_parts(self, survey: Survey, after: str) -> Section:
        return survey.created_in_parts(
            after, lambda part: self._trashed(Kind.TRASH_PART, [part], "")
        )

    def _trashed(self, kind: Kind, texts: Sequence[str], after: str) -> list[RepoId]:
        """Returns at least as many matching repositories as one page can examine, unless there are
        no more."""
        return sorted(
            {
                key
                for text in texts
                for key in self._cluster.catalog.index.having(kind, text, after, EXAMINED_MAX)
            }
        )

    async def _held_locks(self, survey: Survey, after: str) -> _Found:
        more = not isinstance(survey.record, Group) and after != "~"
        unasked = set[str]()
        while more:
            repository, _, path = after.partition(" ")
            query = LockQuery(survey.names[:HOLDERS_MAX], (repository, path))
            locks, more, silent = await held_locks(self._journal, self._cluster, query)
            unasked.update(silent)
            for key, lock in locks:
                after = f"{key} {lock.path}"
                effects = [survey.locked(key, lock)] if survey.access.lists.is_live(key) else []
                yield after, effects
        if unasked:
            text = f"the locks in repositories that only {', '.join(sorted(unasked))} can show"
            # This position sorts after every repository.
            yield "~", [Effect("unknown", "lock", "", "", text)]


def remedy_of(departure: OffboardingRequest) -> Callable[[Effect], str | None]:
    return lambda effect: effect.remedy(
        revoke=departure.revoke, hand_over=bool(departure.successor)
    )


def _remedies(departure: OffboardingRequest, effects: Sequence[Effect], *, in_trash: bool) -> Patch:
    """Returns the patch that revokes or hands over these effects, for either the records or the
    trash."""
    chosen = remedy_of(departure)
    remedied = (effect for effect in filter(chosen, effects) if bool(effect.trashed) == in_trash)
    return joined(
        filter(
            None,
            (each.revocation if chosen(each) == "revoked" else each.handover for each in remedied),
        )
    )


def _paced(section: Callable[[Survey, str], Section]) -> Callable[[Survey, str], _Found]:
    """Lets other tasks run after each position."""

    async def paced(survey: Survey, after: str) -> _Found:
        for each in section(survey, after):
            yield each
            await asyncio.sleep(0)

    return paced
