"""Edits of accounts, groups, tokens and rights. Each is written to ``gitquorum/access`` like a
push, with the expected old values, so concurrent edits never overwrite each other. The edit that
loses a race is revalidated against the new records."""

import asyncio
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import NamedTuple
from weakref import WeakValueDictionary

from node.cluster.peers.catalog import Catalog
from node.common.combiner import Combiner
from node.common.ports.errors import Busy, RepositoryAbsent
from node.common.ports.journal import LevelStore
from node.common.tasks import Tasks
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.refs import Ref
from node.records.access.basis import present_basis, require_basis
from node.records.access.changes import SettingChange, changes_of
from node.records.access.credentials.new_tokens import PURGED_MAX, new_token, with_tokens
from node.records.access.credentials.new_tokens import TokenRequest as TokenRequest
from node.records.access.credentials.stopped_keys import check_added_again
from node.records.access.credentials.tokens import RANDOM_BYTES, Token, added, new_secret, sha256_of
from node.records.access.edit import (
    Changed,
    KeyTaken,
    LoginTaken,
    adds_unique,
    authority,
    check_issuers,
    edited,
    has_unconfirmed_commit_address,
    needs_cluster_admin,
    new_patterns,
    right_for,
    stamped,
    storable,
    with_issuer,
)
from node.records.access.mail_limit import ChoiceLimit, changes_choice
from node.records.access.offboarding.dependents import (
    last_admin_notes,
    require_settled,
    stopped_notes,
)
from node.records.access.offboarding.effects import Effect
from node.records.access.offboarding.endings import endings_of
from node.records.access.offboarding.lineage import Lineage
from node.records.access.parts import ID_BYTES
from node.records.access.records import (
    KEYS_TAG,
    Name,
    RecordRefused,
    Removed,
    check_level,
    check_name,
    tag_of,
    tokens_of,
)
from node.records.access.rules import (
    CLUSTER,
    AccessRefused,
    Credential,
    Decision,
    Right,
    Ruling,
    Target,
    Who,
    client_of,
    right_of,
)
from node.records.access.state import AccessState
from node.records.catalog import restoration, used_names, wiki_edits
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import DAY_MS, Tags, touched
from node.records.pulls import allowance, viewed_files
from node.service.access.authorizer import Access, undecided
from node.service.offboarding.trash import search_trash
from node.service.read.reads import Consistency, Reads
from node.service.records.notes import with_notes
from node.service.records.settlement import NO_CHOICE, Choice, Settlement
from node.service.records.writer import RecordWriter
from node.service.routing import Elsewhere
from node.service.write.races import Races

TRIES = 20
"""The maximum number of attempts per edit.
Each node serializes its own edits, so only other nodes cause retries."""
WAITING_MAX = 16
"""How many edits one client may queue on this node.
The limit stops a client from delaying its own revocation."""
WAITING_TOKENS_MAX = 1000
"""How many requests for tokens one client may queue on this node. They count toward ``WAITING_MAX``
only while they are being written, as one edit for each write, so they delay a revocation no longer
than other edits do."""
TOKEN_WRITES_MAX = 8
"""For how many holders at once one client's tokens are written.
The rest of ``WAITING_MAX`` is left for its other edits."""

Patch = Mapping[str, object]
Check = Callable[[AccessState], object]
Wished = Callable[[AccessState, Who], Changed]
Needed = Mapping[Name, Right]
"""The rights that an edit requires. There is always at least one."""
_TokenQueue = tuple[Credential, Name, str]
"""The credential, the holder and the client of the requests for tokens that can share a write."""


@dataclass(frozen=True, slots=True)
class NewToken:
    """A newly created token. Show ``secret`` only once, and only if the change was committed."""

    secret: str = field(repr=False)
    name: str
    """The display name, such as ``ada/laptop``."""
    token: Token
    outcome: Outcome


@dataclass(slots=True)
class Edited:
    """The result of an edit, or of its dry run."""

    outcome: Outcome | None = None
    """``None`` if nothing was sent."""
    changes: Sequence[SettingChange] = ()
    basis: str = ""
    """The basis of the patch, before it was applied (``access/basis.py``)."""
    effects: Sequence[tuple[Effect, str]] = ()
    """What was made with the tokens, logins and roles that the edit ends, each with its remedy."""


class _WaitingToken(NamedTuple):
    wish: TokenRequest
    elsewhere: Elsewhere | None


class AccessEdits:
    """Authorizes, validates and writes the access edits that arrive at this node."""

    def __init__(
        self,
        access: Access,
        catalog: Catalog,
        reads: Reads,
        writer: RecordWriter,
        issuers: Sequence[str],
        levels: LevelStore,
        tasks: Tasks,
    ) -> None:
        self._levels = levels
        self._access = access
        self._catalog = catalog
        self._reads = reads
        self._writer = writer
        self._issuers = issuers
        self._turns: WeakValueDictionary[Name, asyncio.Lock] = WeakValueDictionary()
        self._waiting: Counter[str] = Counter()
        self._waiting_tokens: Counter[str] = Counter()
        self._token_writes: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._combiner = Combiner(self._create_waiting, PURGED_MAX, tasks)
        self._races = Races()
        self._choices = ChoiceLimit()
        self._on_removal: list[Callable[[str], None]] = []

    def subscribe_to_removals(self, removed: Callable[[str], None]) -> None:
        """``removed`` is called with the name of each account or group that an edit on this node
        may have removed."""
        self._on_removal.append(removed)

    async def edit(
        self, by: Credential, patch: Patch, expect: Check | None = None
    ) -> Outcome | None:
        """Changes accounts, groups and rights (``access/edit.py``). Returns ``None`` if the patch
        changes nothing.

        ``expect`` is called with the records to which the patch is about to be applied, and may
        raise to cancel the edit. In place of a record's patch, ``patch`` may have a function that
        computes it from that record in each attempt.

        Raises:
            AccessRefused, RecordRefused, NameRefused, RepositoryAbsent, ReadUnavailable, Busy:
                nothing was changed.
        """
        return (await self.apply(by, patch, expect)).outcome

    async def apply(
        self,
        by: Credential,
        patch: Patch,
        expect: Check | None = None,
        *,
        basis: str = "",
        dry_run: bool = False,
        wikis: bool = True,
        restores: bool = False,
        settles_later: bool = False,
        reuse_name: bool = False,
        choice: Choice | None = NO_CHOICE,
    ) -> Edited:
        """Like ``edit``, but also lists the changes. A ``dry_run`` takes every step except the
        write. Without ``wikis``, the wikis of the patched repositories do not follow
        (``catalog/wiki_edits.py``). If the client gives the ``basis`` of its patch, this may raise
        ``BasisChanged``. If a cluster admin ``restores`` a backup, the write is marked as such
        (``catalog/restoration.py``). Unless it does, or ``settles_later``, disabling or removing an
        account may raise ``ChoiceNeeded``. Adding an owner without ``reuse_name`` may raise
        ``NameUsed``, except in a restore, which creates the repositories before their owners.

        ``choice`` decides about what was made with the tokens, logins and roles that the edit ends
        (``settlement.py``). With ``None``, or in a cluster admin's restore, all of that stays."""

        def attempt(names: Sequence[str]) -> Awaitable[Edited]:
            renamed = dict(zip(names, patch.values(), strict=True))
            return self._apply(
                by,
                renamed,
                expect,
                basis,
                dry_run,
                wikis,
                restores,
                settles_later or restores,
                reuse_name or restores,
                choice,
            )

        return await self._under_present_names(by, list(patch), attempt)

    async def _under_present_names[T](
        self,
        by: Credential,
        names: Sequence[str],
        attempt: Callable[[Sequence[str]], Awaitable[T]],
    ) -> T:
        """Calls ``attempt`` with the present names, and again if one of the repositories is renamed
        before it has written."""
        present = [await self.present_name(by, name) for name in names]
        for _ in range(TRIES):
            try:
                return await attempt(present)
            except RepositoryAbsent:
                tried = present
                present = [await self.present_name(by, name) for name in tried]
                if present == tried:
                    raise
        raise Busy("other requests keep renaming the repository; try again")

    async def _apply(
        self,
        by: Credential,
        patch: Patch,
        expect: Check | None,
        basis: str,
        dry_run: bool,
        wikis: bool,
        restores: bool,
        settles_later: bool,
        reuse_name: bool,
        choice: Choice | None,
    ) -> Edited:
        result = Edited()
        trash = partial(search_trash, self._catalog)
        settlement = Settlement(
            self._access, self._writer, trash, choice or NO_CHOICE, is_strict=settles_later
        )
        notes = list[str]()

        def wished(access: AccessState, who: Who) -> Changed:
            # The token may have been replaced since.
            self._judge_all(by, dict.fromkeys(names, right_for(access, by, patch)))
            if expect:
                expect(access)
            now = {
                name: wish(access.record(name)) if callable(wish) else wish
                for name, wish in patch.items()
            }
            require_basis(access, now, basis)
            cluster_admin = right_of(access, who, CLUSTER) >= Right.ADMIN
            try:
                whole, notes[:] = wiki_edits.with_wikis(access, who, now, follow=wikis)
                changed = stamped(
                    access, edited(access, whole), who.name, cluster_admin=cluster_admin
                )
            except LoginTaken:
                self._judge(by, CLUSTER)
                raise
            except KeyTaken as taken:
                if cluster_admin:
                    raise RecordRefused(
                        f"this SSH key already belongs to {taken.holder}, and cannot be shared"
                    ) from taken
                raise
            # An import or a restore writes the tokens as they were saved.
            if access.user(who.holder) and not settles_later:
                changed = with_issuer(access, changed, who.name)
            own = access.record(who.holder), changed.get(who.holder)
            if not cluster_admin and has_unconfirmed_commit_address(*own):
                reason = (
                    "commits can have only your account's mail address: "
                    "confirm that address in your account's mail settings, or ask a cluster admin"
                )
                raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
            if needs_cluster_admin(access, changed):
                self._judge(by, CLUSTER)
                needed[CLUSTER] = Right.ADMIN
            check_issuers(access, changed, self._issuers)
            if not reuse_name:
                used_names.require_unused(
                    used_names.why_owners_are_used(access, self._catalog.index, changed)
                )
            if not settles_later:
                require_settled(access, changed, self._access.now)
                check_added_again(access, now, changed, self._access.now)
            result.changes = changes_of(access, changed)
            notes[:0] = stopped_notes(access, changed, result.changes, who, self._access.now)
            notes.extend(last_admin_notes(access, changed))
            endings = endings_of(
                access, now, changed, self._access.now, cluster_admin=cluster_admin
            )
            if choice is None or (restores and cluster_admin):
                endings = []
            settlement.begin(access, endings, who, is_admin=cluster_admin)
            result.basis = present_basis(access, now)
            return changed

        names = [check_name(name) for name in patch] or [CLUSTER]
        needed = dict.fromkeys(names, right_for(self._access.state, by, patch))
        outcome = await self.change(
            by, needed, wished, dry_run=dry_run, restores=restores, settlement=settlement
        )
        if outcome and outcome.kind is OutcomeKind.COMMITTED:
            await settlement.finish()
        result.changes = [*result.changes, *settlement.changes]
        result.effects = [(each, settlement.remedy(each)) for each in settlement.effects.values()]
        result.outcome = outcome and with_notes(outcome, notes)
        return result

    async def create_token(
        self, by: Credential, wish: TokenRequest, elsewhere: Elsewhere | None = None
    ) -> NewToken:
        """Creates a token. Waiting requests with the same credential and holder share one write,
        unless they rotate a token. Raises the same errors as ``edit``, and also ``TokenExists``.
        If other nodes keep changing the record, raises ``elsewhere`` instead of writing."""
        return await self._under_present_names(
            by, [wish.holder], lambda names: self._create_token(by, names[0], wish, elsewhere)
        )

    async def _create_token(
        self, by: Credential, name: str, wish: TokenRequest, elsewhere: Elsewhere | None
    ) -> NewToken:
        holder = check_name(name)
        waiting = _WaitingToken(replace(wish, holder=holder), elsewhere)
        if wish.rotate:
            (made,) = await self._create_tokens(by, holder, [waiting])
            if isinstance(made, Exception):
                raise made
            return made
        client = await self._client(by, {holder: Right.ADMIN})
        with _counted(self._waiting_tokens, client, WAITING_TOKENS_MAX, "requests for tokens"):
            return await self._combiner.submit((by, holder, client), waiting)

    async def _create_waiting(
        self, key: _TokenQueue, wishes: Sequence[_WaitingToken]
    ) -> list[NewToken | Exception]:
        by, holder, client = key
        async with self._token_writes.setdefault(client, asyncio.Semaphore(TOKEN_WRITES_MAX)):
            return await self._create_tokens(by, holder, wishes)

    async def _create_tokens(
        self, by: Credential, holder: Name, wishes: Sequence[_WaitingToken]
    ) -> list[NewToken | Exception]:
        made = [new_secret(secrets.token_bytes(RANDOM_BYTES)) for _ in wishes]
        results: dict[int, Token | Exception] = {}

        def wished(access: AccessState, who: Who) -> Changed:
            time = self._access.time
            tokens = tokens_of(access.record(holder))
            now = time.earliest
            new: dict[str, Token] = {}
            patches: dict[int, Patch] = {}
            for number, (wish, elsewhere) in enumerate(wishes):
                if elsewhere and self._races.keeps_losing(holder):
                    results[number] = elsewhere
                    continue
                old = new.get(wish.name) or tokens.get(wish.name)
                try:
                    require_basis(access, {holder: {"tokens": {wish.name: {}}}}, wish.basis)
                    results[number] = token = new_token(
                        wish, sha256_of(made[number]), old, who.name, now
                    )
                except RecordRefused as error:
                    results[number] = error
                    continue
                # A replaced token lasts a day.
                if token.ended(time.latest) or (wish.rotate and time.doubt_ms >= DAY_MS):
                    results[number] = undecided()
                    continue
                new[wish.name] = token
                patches[number] = added(
                    wish.name,
                    token,
                    None if old and old.expires_at and old.ended(now) else old,
                    now,
                )
            lineage = Lineage(access, partial(search_trash, self._catalog))
            is_parent = partial(lineage.is_parent, holder)
            changed, refused = with_tokens(access, holder, [*patches.values()], now, is_parent)
            results.update(
                (number, refused[position])
                for position, number in enumerate(patches)
                if position in refused
            )
            return changed

        def result_of(number: int) -> NewToken | Exception:
            token = results[number]
            if isinstance(token, Exception):
                return token
            assert outcome is not None, "a new secret is always a change"
            return NewToken(made[number], f"{holder}/{wishes[number].wish.name}", token, outcome)

        outcome = await self.change(by, {holder: Right.ADMIN}, wished)
        return [result_of(number) for number in range(len(wishes))]

    async def exists(self, name: RepositoryName) -> bool:
        try:
            await self._reads.require_exists(name, Consistency.LINEARIZABLE)
        except RepositoryAbsent:
            return False
        return True

    # ------------------------------------------------------------ writing

    async def change(
        self,
        by: Credential,
        needed: Needed,
        wished: Wished,
        *,
        dry_run: bool = False,
        restores: bool = False,
        settlement: Settlement | None = None,
    ) -> Outcome | None:
        """Authorize and write an edit. Edits of one record are serialized. Only authorized clients
        may queue edits, and only a few each. Otherwise a client could block its own revocation by
        keeping the record busy."""
        client = await self._client(by, needed)
        with _counted(
            self._waiting, client, inf if by.operator else WAITING_MAX, "changes to access rights"
        ):
            async with AsyncExitStack() as stack:
                for name in sorted(needed):
                    await stack.enter_async_context(self._turns.setdefault(name, asyncio.Lock()))
                return await self._change_now(by, needed, wished, dry_run, restores, settlement)

    async def _client(self, by: Credential, needed: Needed) -> str:
        """Requires every right in ``needed``, and returns the client whose limits apply.
        Raises ``AccessRefused``."""
        who, *_ = [
            await self._access.require(by, right, self._target(name))
            for name, right in sorted(needed.items())
        ]
        return client_of(who.name)

    async def _change_now(
        self,
        by: Credential,
        needed: Needed,
        wished: Wished,
        dry_run: bool,
        restores: bool,
        settlement: Settlement | None,
    ) -> Outcome | None:
        for _ in range(TRIES):
            await self._access.require_fresh()
            old = self._access.refs
            who = self._judge_all(by, needed)
            state = self._access.state
            changed = wished(state, who)
            if not (changed or (settlement and settlement.is_needed)):
                return None

            lists = self._access.state.lists
            patterns = new_patterns(self._access.state, changed)
            exact_patterns = [each for each in patterns if not each.endswith("*")]
            named = (*changed, *exact_patterns)
            guards = {tag: blob for name in named for tag, blob in touched(lists, name).items()}
            guards |= authority(self._access.state, changed, who.holder)
            # The check has read other records, so serialize such edits (S3).
            if adds_unique(self._access.state, changed):
                guards[KEYS_TAG] = secrets.token_hex().encode()
            if restores and right_of(self._access.state, who, CLUSTER) >= Right.ADMIN:
                guards |= restoration.marked(lists)

            for name, record in changed.items():
                if "/" in name and name.endswith("."):
                    raise RecordRefused(
                        f"{name} ends in a dot, so it cannot have settings of its own; "
                        "fork it to another name"
                    )
                check_level(record, self._levels.current.active)
                if "/" not in name or record is None:
                    continue
                is_listed = lists.holder(name) is not None
                if not (is_listed and await self.exists(lists.resolve(RepositoryName.parse(name)))):
                    if tag_of(name) not in old:
                        raise RepositoryAbsent(f"repository {name} does not exist")
                    # A deleted repository's grants no longer count.
                    self._judge(by, check_name(name.partition("/")[0]))
            tags = storable(changed, partial(secrets.token_hex, ID_BYTES), state.record)
            for name, record in changed.items():
                if isinstance(record, Removed):
                    tags |= dict.fromkeys(map(cluster_tag, viewed_files.keys_in_use(state, name)))
                    tags |= dict.fromkeys(map(cluster_tag, allowance.keys_in_use(state, name)))
            if settlement and settlement.is_needed:
                after = state.updated(tags)
                await settlement.check(after, by, dry_run=dry_run)
                tags |= await settlement.step(after)
            if dry_run or not tags:
                return None
            if changes_choice(self._access.state.user(who.holder), changed.get(who.holder)):
                self._choices.count(who.holder, self._access.time.best_ms)

            outcome = await self._write(by, needed, guards | tags, old)
            if outcome.kind is not OutcomeKind.REJECTED:
                for name, record in changed.items():
                    if isinstance(record, Removed):
                        for subscriber in self._on_removal:
                            subscriber(name)
                return outcome
            for name in changed:
                self._races.on_lost(name)
        raise Busy("other requests keep changing the same access records; try again")

    async def _write(
        self,
        by: Credential,
        needed: Needed,
        tags: Tags,
        old: Mapping[RefName, Ref],
    ) -> Outcome:
        async def admit() -> None:
            for name, right in needed.items():
                await self._access.require(by, right, self._target(name))

        return await self._writer.write(self._judge_all(by, needed).name, admit, tags, old)

    def _target(self, name: Name) -> Target:
        """Resolve a record's name to the target of an access check.
        Records are keyed by name, but checks use IDs."""
        return self._access.state.lists.resolve(RepositoryName.parse(name)) if "/" in name else name

    async def present_name(self, by: Credential, name: str) -> str:
        """Map a repository's former name to its current one, if the client may fetch it. So is the
        former owner in a pattern such as ``acme/*``. Other names are returned as given."""
        if name.endswith("/*"):
            return f"{self._access.state.present_owner(name.removesuffix('/*'))}/*"
        if "/" not in name:
            return name
        found = await self._access.resolve(RepositoryName.parse(check_name(name)), by)
        return (
            str(found).lower()
            if self._access.judge(by, Right.FETCH, found).answer is Ruling.ALLOWED
            else name
        )

    def _judge_all(self, by: Credential, needed: Needed) -> Who:
        """Check every right in ``needed``, and return the client's identity.
        Raises ``AccessRefused``."""
        who, *_ = [self._judge(by, name, right) for name, right in needed.items()]
        return who

    def _judge(self, by: Credential, name: Name, right: Right = Right.ADMIN) -> Who:
        decision = self._access.judge(by, right, self._target(name))
        if decision.answer is not Ruling.ALLOWED:
            raise AccessRefused(decision)
        return decision.who


@contextmanager
def _counted(waiting: Counter[str], client: str, most: float, what: str) -> Iterator[None]:
    """Counts one of a client's waiting requests. Raises ``Busy`` if the client has too many."""
    if waiting[client] >= most:
        raise Busy(f"{client} already has {most} pending {what}: try again in a moment")
    waiting[client] += 1
    try:
        yield
    finally:
        waiting[client] -= 1
        if not waiting[client]:
            del waiting[client]
