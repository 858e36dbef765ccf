"""Edits of accounts, groups, tokens and rights. Each is written to ``gitquorum/access`` like a push, with the expected old
values, so concurrent edits never overwrite each other. The edit that loses a race is revalidated against the new records."""

import asyncio
import secrets
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import partial
from typing import Literal
from weakref import WeakValueDictionary

import structlog

from node.access.edit import (
    Changed,
    KeyTaken,
    LoginTaken,
    TokenExists,
    check_issuers,
    edited,
    needs_cluster_admin,
    new_keys,
    right_for,
    stamped,
)
from node.access.hooks import Hook
from node.access.records import KEYS_TAG, Name, RecordRefused, check_level, check_name, encode, tag_of, tokens_of
from node.access.rules import CLUSTER, Credential, Right, Ruling, Target, Who, client_of, right_of
from node.access.snapshot import Snapshot
from node.access.tokens import RANDOM_BYTES, Token, added, new_secret, sha256_of
from node.catalog.repository_edits import DAY_MS, Tags, touched
from node.hooks.exchange import Exchange
from node.ports.errors import AccessRefused, Busy, NodeError, ReadUnavailable, RepositoryAbsent
from node.ports.levels import LevelStore
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import Ref
from node.service.access.authorizer import Access, undecided
from node.service.admin.lists import ListWriter
from node.service.read.reads import Consistency, Reads
from node.service.write.writes import Writes

TRIES = 20
"""The maximum number of attempts per edit. Each node serializes its own edits, so only other nodes cause retries."""
WAITING_MAX = 16
"""How many edits one client may queue on this node. The limit stops a client from delaying its own revocation."""
FORGET_S = 2.0
"""How long the reply to a deletion waits for the repository's access record to be removed."""

Patch = Mapping[str, object]
Check = Callable[[Snapshot], object]
Needed = Mapping[Name, Right]
"""The rights that an edit requires. There is always at least one."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class TokenRequest:
    """A request for a new token."""

    holder: str
    """The account or repository that the token belongs to."""
    name: str
    may: Literal["read", "write", "all"] | None
    """The scope. If ``None``, a rotated token keeps its scope, and a new token gets ``write``."""
    days: int | None
    """The lifetime in days, or ``None`` if the token does not expire."""
    rotate: bool
    """Whether to replace the existing token of this name. The old token keeps working for another day."""
    minutes: int | None = None
    """The lifetime in minutes, which overrides ``days``."""
    refs: tuple[str, ...] | None = None
    """The only refs that the token may write. If ``None``, a rotated token keeps its refs, and a new token is unrestricted."""
    default_lifetime: bool = False
    """Whether ``days`` was left at its default. Such a request may not replace a token whose lifetime is in minutes."""


@dataclass(frozen=True, slots=True)
class NewToken:
    """A newly created token. Show ``secret`` only once, and only if the change was committed."""

    secret: str = field(repr=False)
    name: str
    """The display name, such as ``ada/laptop``."""
    token: Token
    outcome: Outcome


class AccessEdits:
    """Authorizes, validates and writes the access edits that arrive at this node."""

    def __init__(
        self,
        access: Access,
        reads: Reads,
        writes: Writes,
        writer: ListWriter,
        issuers: Sequence[str],
        hooks: Exchange,
        levels: LevelStore,
    ) -> None:
        self._hooks = hooks
        self._levels = levels
        self._access = access
        self._reads = reads
        self._writes = writes
        self._writer = writer
        self._issuers = issuers
        self._turns: WeakValueDictionary[Name, asyncio.Lock] = WeakValueDictionary()
        self._waiting: Counter[str] = Counter()

    async def edit(self, by: Credential, patch: Patch, expect: Check | None = None) -> Outcome | None:
        """Changes accounts, groups and rights (``access/edit.py``). Returns ``None`` if the patch changes nothing.

        ``expect`` is called with the records to which the patch is about to be applied, and may raise to cancel the edit.

        Raises:
            AccessRefused, RecordRefused, NameRefused, RepositoryAbsent, ReadUnavailable, Busy: nothing was changed.
        """

        def wished(access: Snapshot, who: Who) -> Changed:
            self._judge_all(by, dict.fromkeys(names, right_for(access, by, patch)))  # the token may have been replaced since
            if expect:
                expect(access)
            cluster_admin = right_of(access, who, CLUSTER) >= Right.ADMIN
            try:
                changed = stamped(access, edited(access, patch), who.name, cluster_admin=cluster_admin)
            except LoginTaken:
                self._judge(by, CLUSTER)
                raise
            except KeyTaken as taken:
                if cluster_admin:
                    raise RecordRefused(f"this SSH key already belongs to {taken.holder}, and cannot be shared") from taken
                raise
            if needs_cluster_admin(access, changed):
                self._judge(by, CLUSTER)
                needed[CLUSTER] = Right.ADMIN
            check_issuers(access, changed, self._issuers)
            return changed

        patch = {await self.present_name(by, name): wish for name, wish in patch.items()}
        names = [check_name(name) for name in patch] or [CLUSTER]
        needed = dict.fromkeys(names, right_for(self._access.snapshot, by, patch))
        return await self.change(by, needed, wished)

    async def create_token(self, by: Credential, wish: TokenRequest) -> NewToken:
        """Raises the same errors as ``edit``, and also ``TokenExists``."""
        secret, holder = new_secret(secrets.token_bytes(RANDOM_BYTES)), check_name(await self.present_name(by, wish.holder))
        made: list[Token] = []

        def wished(access: Snapshot, who: Who) -> Changed:
            time = self._access.time
            tokens, now = tokens_of(access.records.get(holder)), time.earliest
            old = tokens.get(wish.name)
            if old is not None and not wish.rotate and not old.ended(now):
                raise TokenExists(f"{holder} has a token {wish.name} already: choose another name, or replace the token")
            made[:] = [_new_token(wish, secret, old if wish.rotate else None, who, now)]
            if made[0].ended(time.latest) or (wish.rotate and time.doubt_ms >= DAY_MS):  # a replaced token lasts a day
                raise undecided()
            # If each CI job gets its own token, expired tokens would soon fill the record.
            expired = {name: None for name, token in tokens.items() if token.expires_at and token.ended(now)}
            new = added(wish.name, made[0], None if wish.name in expired else old, now)
            return edited(access, {holder: {"tokens": expired | new}})

        outcome = await self.change(by, {holder: Right.ADMIN}, wished)
        assert outcome is not None, "a new secret is always a change"
        return NewToken(secret, f"{holder}/{wish.name}", made[0], outcome)

    async def create(
        self,
        name: RepositoryName,
        *,
        by: Credential,
        head: RefName | None,
        key: str | None,
        parent: str = "",
        object_format: ObjectFormat | None = None,
    ) -> Outcome:
        """Create a repository before the repository list is enabled. A deleted namesake's settings are not inherited."""
        await self._access.require(by, Right.ADMIN, name.owner_id)
        create = partial(self._writes.create, name, by=by, head=head, key=key, parent=parent, object_format=object_format)
        if self._access.open:
            return await create()
        if not await self._writes.deleted_at(name):  # no quorum read is needed: the coordinator verifies that the name is new
            outcome = await create(after=0)
            if outcome.kind is not OutcomeKind.REJECTED or not await self._writes.deleted_at(name):
                return outcome
        return await create(after=await self._forget(by, name))

    async def delete(self, name: RepositoryName, *, by: Credential, key: str | None) -> Outcome:
        """Delete a repository and then its tokens and grants, in a cluster without lists. ``create`` removes any leftovers."""
        outcome = await self._writes.delete(name, by=by, key=key)
        if outcome.kind is OutcomeKind.COMMITTED and not self._access.open:
            try:
                async with asyncio.timeout(FORGET_S):
                    await self._forget(by, name)
            except (NodeError, TimeoutError) as error:
                log.warning("access record not removed", repository=name.key, reason=str(error) or "timed out")
        return outcome

    async def _forget(self, by: Credential, name: RepositoryName) -> int:
        """Remove the settings record of a deleted repository. This reads the record, checks that the repository is absent, and
        removes the record only if it is unchanged. So if two creations race, the loser cannot remove the winner's settings.

        Return the version of the last deletion, or 0. A later deletion may leave another record behind."""
        for _ in range(TRIES):
            exists, deleted_at = await self._last_deletion(name)
            if exists or not deleted_at:
                return deleted_at
            if not await self._access.try_refresh():
                raise ReadUnavailable("access rights cannot be changed without a majority")
            old = self._access.refs
            if tag_of(name.key) not in old:
                return deleted_at
            if (await self._last_deletion(name)) != (False, deleted_at):
                continue
            if (await self._write(by, {name.key: Right.ADMIN}, {name.key: None}, old, {})).kind is OutcomeKind.COMMITTED:
                return deleted_at
        raise Busy("cannot clear the settings of a deleted repository with this name: concurrent edits conflict; try again")

    async def _last_deletion(self, name: RepositoryName) -> tuple[bool, int]:
        """Return whether the repository exists, and the version of its last deletion."""
        try:
            return True, (await self._reads.read(name, Consistency.LINEARIZABLE)).deleted_at_version
        except RepositoryAbsent as absent:
            return False, absent.position.version if absent.position else 0

    async def exists(self, name: RepositoryName) -> bool:
        try:
            await self._reads.require_exists(name, Consistency.LINEARIZABLE)
        except RepositoryAbsent:
            return False
        return True

    # ------------------------------------------------------------ writing

    async def change(self, by: Credential, needed: Needed, wished: Callable[[Snapshot, Who], Changed]) -> Outcome | None:
        """Authorize and write an edit. Edits of one record are serialized. Only authorized clients may queue edits, and only a
        few each. Otherwise a client could block its own revocation by keeping the record busy."""
        client = ""
        for name, right in sorted(needed.items()):
            client = client_of((await self._access.require(by, right, self._target(name))).name)
        if by.operator is None and self._waiting[client] >= WAITING_MAX:
            raise Busy(f"{client} already has {WAITING_MAX} pending changes to access rights: try again in a moment")
        self._waiting[client] += 1
        try:
            async with AsyncExitStack() as stack:
                for name in sorted(needed):
                    await stack.enter_async_context(self._turns.setdefault(name, asyncio.Lock()))
                return await self._change_now(by, needed, wished)
        finally:
            self._waiting[client] -= 1
            if not self._waiting[client]:
                del self._waiting[client]

    async def _change_now(self, by: Credential, needed: Needed, wished: Callable[[Snapshot, Who], Changed]) -> Outcome | None:
        for _ in range(TRIES):
            if not await self._access.try_refresh():
                raise ReadUnavailable("access rights cannot be changed without a majority")
            old = self._access.refs
            changed = wished(self._access.snapshot, self._judge_all(by, needed))
            if not changed:
                return None
            lists = self._access.snapshot.lists
            guards = {tag: blob for name in changed for tag, blob in touched(lists, name).items()}
            if new_keys(self._access.snapshot, changed):  # serialize key additions, so that a key has only one owner (S3)
                guards[KEYS_TAG] = secrets.token_hex().encode()
            for name, record in changed.items():
                if "/" in name and name.endswith("."):
                    raise RecordRefused(f"{name} ends in a dot, so it cannot have settings of its own; fork it to another name")
                check_level(record, self._levels.current.active)
                if isinstance(record, Hook):
                    self._hooks.check_all_able()
                if "/" not in name or record is None:
                    continue
                if (lists.complete and not lists.holder(name)) or not await self.exists(
                    lists.resolve(RepositoryName.parse(name))
                ):
                    if tag_of(name) not in old:
                        raise RepositoryAbsent(f"repository {name} does not exist")
                    self._judge(by, check_name(name.partition("/")[0]))  # a deleted repository's grants no longer count
            outcome = await self._write(by, needed, changed, old, guards)
            if outcome.kind is not OutcomeKind.REJECTED:
                return outcome
        raise Busy("other requests keep changing the same access records; try again")

    async def _write(
        self, by: Credential, needed: Needed, changed: Changed, old: Mapping[RefName, Ref], guards: Tags
    ) -> Outcome:
        async def admit() -> None:
            for name, right in needed.items():
                await self._access.require(by, right, self._target(name))

        tags: Tags = {tag_of(name): None if record is None else encode(record) for name, record in changed.items()}
        return await self._writer.write(self._judge_all(by, needed).name, admit, tags | guards, old)

    def _target(self, name: Name) -> Target:
        """Resolve a record's name to the target of an access check. Records are keyed by name, but checks use IDs."""
        return self._access.snapshot.lists.resolve(RepositoryName.parse(name)) if "/" in name else name

    async def present_name(self, by: Credential, name: str) -> str:
        """Map a repository's former name to its current one, if the client may fetch it. Other names are returned as given."""
        if "/" not in name or name.endswith("*") or not self._access.snapshot.lists.enabled:
            return name
        found = await self._access.resolve(RepositoryName.parse(check_name(name)), by)
        return str(found).lower() if self._access.judge(by, Right.FETCH, found).answer is Ruling.ALLOWED else name

    def _judge_all(self, by: Credential, needed: Needed) -> Who:
        """Check every right in ``needed``, and return the client's identity. Raises ``AccessRefused``."""
        who, *_ = [self._judge(by, name, right) for name, right in needed.items()]
        return who

    def _judge(self, by: Credential, name: Name, right: Right = Right.ADMIN) -> Who:
        decision = self._access.judge(by, right, self._target(name))
        if decision.answer is not Ruling.ALLOWED:
            raise AccessRefused(decision)
        return decision.who


def _new_token(wish: TokenRequest, secret: str, replaced: Token | None, maker: Who, now: datetime) -> Token:
    """Raises ``RecordRefused``."""
    ends, expires_at = None if wish.days is None else now.date() + timedelta(days=wish.days), None
    if wish.minutes is not None:
        expires_at = now.replace(microsecond=0) + timedelta(minutes=wish.minutes)
        ends = expires_at.date()
    elif replaced and replaced.expires_at and wish.default_lifetime:
        raise RecordRefused(f"the token {wish.name} has a lifetime in minutes: specify minutes or days for the new token")
    may = wish.may or (replaced.may if replaced else "write")
    refs = replaced.refs if replaced and wish.refs is None and may != "read" else wish.refs or ()
    try:
        return Token(sha256_of(secret), may, ends, maker.name, expires_at, refs)
    except ValueError as error:
        raise RecordRefused(str(error)) from error
