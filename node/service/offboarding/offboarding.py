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

from node.cluster.replica.parts import ClusterView
from node.common.ports.journal import Journal
from node.config import Config
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.queries import HOLDERS_MAX, LockQuery
from node.records.access.changes import SettingChange, changes_of
from node.records.access.edit import edited
from node.records.access.offboarding.bucket import bucket_effects, settled_schedule
from node.records.access.offboarding.credentials import no_trash, revocations, saved_settings
from node.records.access.offboarding.effects import Effect, Patch, joined, replacement_advice
from node.records.access.offboarding.endings import Ending
from node.records.access.offboarding.offspring import Offspring
from node.records.access.offboarding.removed import account_names, is_removed
from node.records.access.offboarding.survey import Section, Survey
from node.records.access.records import Group, RecordRefused, Removed, User, tag_of
from node.records.access.rules import Credential, Right, Who, has_left
from node.records.access.state import AccessState
from node.records.access.terms import maker_of
from node.records.catalog.index import Kind
from node.service.access.authorizer import Access
from node.service.lfs.locks import LockService
from node.service.offboarding.cleanup import Cleanup
from node.service.offboarding.held_locks import held_locks
from node.service.offboarding.patches import write_in_steps
from node.service.offboarding.trash import search_trash, trash_changes, trash_patched
from node.service.read.directory import Directory
from node.service.records.access_edits import AccessEdits
from node.service.records.writer import NotWritten, RecordWriter

EXAMINED_MAX = 1000
SETTLED_MAX = 100
"""About how many effects one call of ``settle`` handles."""
REMOVED_MAX = HOLDERS_MAX // 2
"""How many removed or disabled names one call of ``leftovers`` examines.
Their former names must fit into the same query for locks."""

STEPS_PER_POSITION = 10
"""So many steps of a search in the lineage cost about as much as examining one position."""

_Found = AsyncGenerator[tuple[str, list[Effect]]]


class OwnerAbsent(RecordRefused):
    """No account or group has ever had this name."""


@dataclass(frozen=True, slots=True)
class OffboardingRequest:
    """What is to happen to an account or a group, and to what it leaves behind."""

    name: str
    removing: bool
    revoke: bool = False
    successor: str = ""

    @property
    def settles(self) -> bool:
        return self.revoke or bool(self.successor)


class EffectPage(NamedTuple):
    kind: str
    """One of ``user``, ``group``, ``removed`` and ``unreadable``."""
    effects: list[Effect]
    next: str | None
    changes: Sequence[SettingChange] = ()
    """What the departure would change in the records, or what ``settle`` has changed."""


class TrashPage(NamedTuple):
    changes: Sequence[SettingChange]
    next: str | None


class Offboarding:
    def __init__(
        self,
        config: Config,
        journal: Journal,
        cluster: ClusterView,
        access: Access,
        edits: AccessEdits,
        writer: RecordWriter,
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
        self._trashed = partial(search_trash, cluster.catalog)

    async def page(
        self, by: Credential, departure: OffboardingRequest, cursor: str, limit: int
    ) -> EffectPage:
        """Returns about ``limit`` effects, and the changes that ``settle`` would make for them. The
        first page also has the disabling or the removal itself. Raises ``AccessRefused``,
        ``RecordRefused`` and ``NodeError``."""
        survey = self._survey(departure, await self._admit(by), by)
        page = await self._page(survey, cursor, limit)
        _check_successor(departure, page.effects)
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
        who = await self._access.require(by, Right.ADMIN)
        await self._access.require_fresh()
        survey = self._survey(departure, who, by)
        page = await self._page(survey, cursor, SETTLED_MAX)
        _check_successor(departure, page.effects)
        # The trash comes first, because its derived credentials are found through live tokens.
        in_trash = _remedies(departure, page.effects, in_trash=True)
        changes = await self._patch_trash(by, in_trash, survey.access)
        changes += await write_in_steps(
            self._edits, by, _remedies(departure, page.effects, in_trash=False), survey.access
        )
        for effect in page.effects:
            if effect.schedule and departure.settles:
                heir = "" if departure.revoke else departure.successor
                await self._writer.update(
                    who.name, partial(settled_schedule, effect.schedule, heir, survey.access.level)
                )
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

    async def _patch_trash(
        self, by: Credential, patch: Patch, basis: AccessState
    ) -> list[SettingChange]:
        changes = list[SettingChange]()
        admit = partial(self._access.require, by, Right.ADMIN)
        for key, fields in patch.items():
            who = await admit()
            await self._writer.change(
                who.name, partial(trash_patched, RepoId(key), fields, basis), admit
            )
            changes += trash_changes(basis, RepoId(key), fields)
        return changes

    async def revoke_in_trash(self, by: Credential, maker: str, after: str) -> TrashPage:
        """Revokes the tokens, keys and CI jobs of the next repositories in the trash: those that
        ``maker`` has created, or all if that is empty. The call can be repeated after an error."""
        await self._access.require(by, Right.ADMIN)
        await self._access.require_fresh()
        access = self._access.state
        makers = access.all_names(maker) if maker else ()
        listed = self._cluster.catalog.index.page(Kind.TRASH, after, SETTLED_MAX)
        patch = {}
        for _, key in listed:
            fields = revocations(saved_settings(access, key), makers)
            if fields:
                patch[str(key)] = fields
            await asyncio.sleep(0)
        changes = await self._patch_trash(by, patch, access)
        return TrashPage(changes, listed[-1][0] if len(listed) == SETTLED_MAX else None)

    async def leftovers(
        self, by: Credential, after: str
    ) -> tuple[dict[str, list[Effect]], str | None]:
        """Examines the next removed names, disabled accounts and former cluster admins. Returns,
        for each that has left something to revoke or hand over, such effects on its first page, and
        the name after which to continue."""
        who = await self._admit(by)
        access = self._access.state
        now = self._access.now
        surveys: dict[str, Survey] = {}
        found: dict[str, list[Effect]] = {}
        examined = 0
        continue_after = None
        for name in account_names(access, after):
            examined += 1
            if access.present_owner(name) == name and has_left(access, name):
                removing = is_removed(access, name)
                survey = Survey(access, name, now, removing=removing, trash=self._trashed)
                effects = (await self._page(survey, "", EXAMINED_MAX, with_locks=False)).effects
                examined += len(effects)
                if removing:
                    surveys[name] = survey
                    found[name] = [each for each in effects if each.revocable or each.handover]
                else:
                    found[name] = [each for each in effects if each.needs_choice]
                # Only the first effects are shown, and revoking these would lock somebody out.
                found[name].sort(key=lambda each: not (each.is_issued or each.schedule))
            elif (user := access.user(name)) and not user.admin:
                ending = Ending("role", name, is_new=False)
                left = Offspring(access, now, who, is_admin=True).effects([ending], no_trash)
                steps = list(islice(left, EXAMINED_MAX))
                examined += len(steps) // STEPS_PER_POSITION
                issued = [each for each in steps if each and each.needs_choice]
                found |= {name: issued} if issued else {}
            if examined >= EXAMINED_MAX or len(found) >= REMOVED_MAX:
                continue_after = name
                break
            await asyncio.sleep(0)

        holders = {former: survey for survey in surveys.values() for former in survey.names}
        query = LockQuery(tuple(islice(holders, HOLDERS_MAX)))
        locks = (await held_locks(self._journal, self._cluster, query)).locks if holders else ()
        for repository, lock in locks:
            holder = holders.get(lock.holder)
            if holder and access.lists.is_live(repository):
                found[holder.name].append(holder.locked(repository, lock))

        return {name: effects for name, effects in found.items() if effects}, continue_after

    async def _admit(self, by: Credential) -> Who:
        who = await self._access.require(by, Right.ADMIN)
        # Refresh if possible; without a majority, local records are still useful.
        await self._access.try_refresh()
        return who

    def _survey(self, departure: OffboardingRequest, who: Who, by: Credential) -> Survey:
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
        own = access.token(by.sha256)
        is_leavers = own and access.present_owner(maker_of(own.token)) == name != own.holder
        if departure.revoke and is_leavers:
            raise RecordRefused(replacement_advice(who.name, name))
        return Survey(
            access,
            name,
            self._access.now,
            removing=departure.removing,
            successor=successor,
            caller=who.name,
            trash=self._trashed,
        )

    async def _page(
        self, survey: Survey, cursor: str, limit: int, *, with_locks: bool = True
    ) -> EffectPage:
        sections: list[Callable[[Survey, str], _Found]] = [
            self._configured,
            *map(_paced, (Survey.own, Survey.created)),
            *map(_paced, (Survey.created_in_trash, Survey.created_in_parts)),
            *map(_paced, (Survey.rotated, Survey.hooks, Survey.groups)),
            self._records,
            _paced(Survey.owned_paths),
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
        """The effects that depend on the nodes' configuration, on outposts or on backups."""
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
        if isinstance(record, User):
            effects += await self._in_pull_requests(name)
        effects += bucket_effects(survey.access, name)
        yield "!", effects

    async def _in_pull_requests(self, name: str) -> list[Effect]:
        """Leaves out what this node can rule out. It can if it stores every repository."""
        nodes = self._cluster.nodes
        has_all = nodes.copies >= len(nodes.members)
        texts = []
        if not has_all or await self._journal.with_intents(1):
            texts.append(f"any automatic merge that {name} has asked for, also in a merge queue")
        if not has_all or await self._journal.with_open_pulls(1):
            texts.append(f"any approval that {name} has given to an open pull request")
        return [Effect("stops", "cluster", "", "pulls", text) for text in texts]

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


def _check_successor(departure: OffboardingRequest, effects: Sequence[Effect]) -> None:
    """A credential or a hook works only with the access of the account that it is handed to."""
    chosen = remedy_of(departure)
    for effect in effects:
        if effect.obstacle and chosen(effect) == "handed over":
            raise RecordRefused(
                f"cannot hand over {effect.text}: {effect.obstacle}; give that role first, or "
                "choose a cluster admin"
            )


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
