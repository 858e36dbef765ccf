"""Makes this node's access decisions: follows ``gitquorum/access``, and keeps the ``AccessState``
of its records.

A decision needs no other node, except in two cases:

- The records are valid for ``access_max_age_s`` from the start of the last majority read. A node
  that is cut off, frozen or rolled back therefore stops serving after that time.
- Before the node refuses a client with a credential, it queries a majority, since the right may
  just have been granted. The query starts after the request arrived, and all waiters share it. The
  limit is ten queries per second, plus one per change and one per authorized write.

A client waits for the query like any read: while a majority is working, and at most for
``Timing.limit_s``. It also waits through a short outage, which makes no record valid for longer.

If the query fails, the node answers "unknown" instead of refusing the client, because git forgets a
password that was refused. It does the same if a credential's end lies between the earliest and the
latest time that the clocks allow.
"""

import asyncio
import secrets
from collections.abc import Container, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from datetime import datetime
from functools import partial
from itertools import islice
from math import isinf
from urllib.parse import quote, unquote

import structlog
from cachetools import FIFOCache

from node.cluster.peers.outages import current_patience, no_alternative
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.reads import Reader, refuse_if_set_aside
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import ListUnreadable, NodeError, ReadUnavailable
from node.common.ports.list_index import IndexFolder
from node.common.ports.system import StampFile
from node.common.tasks import Tasks
from node.config.access import LONG_ACCESS_AGE_S
from node.protocol.features import Feature
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId, Oid, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import EMPTY
from node.protocol.model.register import Register
from node.protocol.model.times import END_MS, Now
from node.protocol.unset import UNSET, Unset
from node.records.access import rules
from node.records.access.credentials import logins, operators, sessions, sign_outs
from node.records.access.credentials import tickets as lfs_tickets
from node.records.access.credentials.expiry import announced_end
from node.records.access.credentials.signed import Form
from node.records.access.hooks.mirrors import generation_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import (
    CLUSTER,
    UNDECIDED_EXPIRY,
    AccessRefused,
    Credential,
    Decision,
    Proposing,
    Right,
    Ruling,
    Target,
    Who,
)
from node.records.access.state import AccessState
from node.records.catalog.repositories import (
    CLUSTER_PREFIX,
    ENTRY_PREFIX,
    LIST_PREFIXES,
    Resolved,
    requested_name,
)
from node.records.catalog.repository_edits import DAY_MS
from node.records.pulls import allowance, viewed_files
from node.service.access.age import AccessAge
from node.service.access.issuers import Issuers
from node.service.access.list_follower import ListFollower
from node.service.access.recent_uses import RecentUses
from node.service.routing import current

QUERY_TIMEOUT_S = 1.0
"""How long a client keeps waiting although a query has failed, and how long a probe waits at
all."""
PAUSE_S = 0.1
"""The minimum interval between two queries, except after a change or before a write."""
FOLLOW_SHARE = 0.4
"""The node queries a majority again after this fraction of ``access_max_age_s``, in case it has
missed a change. This leaves time to retry a failed query."""
VOTER_SHARE = 0.3
"""The voters of a large cluster use this instead of ``FOLLOW_SHARE``."""
NON_VOTER_SHARE = 0.6
"""The other nodes of a large cluster wait longer, so they can reuse a voter's result (B6)."""

NOW_S = 0.05

UNREADABLE_MAX = 1000
"""No more unreadable records than this are logged, and counted as alarms."""

SHARED_MAX = 4096
"""The size of the cache of small list entries.
The cache saves git calls, because most new repositories have the same entry."""
SHARED_BYTES_MAX = 512
"""The size of the largest entry that is cached."""

EVERYBODY = Who("anonymous", Right.OPERATOR, CLUSTER)
"""Any caller of an open cluster. An exemption from a node's settings is no right, and depends on
``Credential.operator`` instead."""

shown_exemption = ContextVar("shown_exemption", default="")
"""The digest of the secret that the current request has sent (``protection/exemptions.py``)."""

_MARK_PREFIXES = (CLUSTER_PREFIX + viewed_files.PREFIX, CLUSTER_PREFIX + allowance.PREFIX)
"""The records that change often, and decide no right."""

log = structlog.get_logger()


class Access:
    """The decisions of one node. With ``access = "open"`` every request is allowed."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        read_repair: ReadRepair,
        index_folder: IndexFolder,
        stamp: StampFile | None = None,
    ) -> None:
        self._state = AccessState()
        self.stored = self._state
        """Like ``state``, but includes the rights even in an open cluster.
        A rename must still update those rights."""
        self.refs = EMPTY
        """The Git tags in which the loaded access records are stored."""
        self.changed = asyncio.Event()
        """Set when ``state`` has changed. The webhooks wait for it, and clear it."""
        self.uses = RecentUses()
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._replicas = replicas
        self._read_repair = read_repair
        self._reader = Reader(env, cluster)
        self.open = env.config.access == "open"
        self._limit_s = env.config.timing.limit_s
        self._tasks = Tasks()
        self.issuers = Issuers(env.config.issuers, env.clock, self._tasks)
        self._time = float("-inf"), Now.exactly(0), Now.exactly(0).latest
        self._loaded = 0, 0
        """The incarnation in which the records were read, and their version."""
        self.unreadable: Sequence[RefName] = ()
        """The first tags that ``state`` cannot read, for alarms."""
        self._started_at = env.clock.now()
        self._age = AccessAge(env, stamp)
        self._queried_at = float("-inf")
        self._querying = asyncio.Lock()
        self._skip_pause = asyncio.Event()
        self._applying = asyncio.Lock()
        self._next: asyncio.Task[bool] | None = None
        self._failures = 0
        self._logged: set[str] = set()
        self._failure: NodeError | None = None
        """Why the last query failed."""
        self.shared = FIFOCache[Oid, tuple[RefName, bytes]](SHARED_MAX)
        """Cached blobs by object ID. Each entry also has the name of a tag that pointed to the
        blob."""
        self._catalog = cluster.catalog
        self._follower = ListFollower(env, storage, replicas, index_folder)

    @property
    def state(self) -> AccessState:
        """The loaded records. The level can rise although they do not change."""
        level = self._storage.journal.levels.current.active
        if self._state.level != level:
            self._state = replace(self._state, level=level)
        return self._state

    async def close(self) -> None:
        await self._tasks.end()
        await self._follower.close()

    # ------------------------------------------------------------ decisions

    async def credential(self, secret: str, *, tickets: bool = False) -> Credential:
        """Returns the credential for a client's secret, which may be a token, an operator's secret,
        a company login, or empty. Only Git LFS accepts ``tickets``."""
        if not secret:
            return Credential()
        by = await self._verified(secret, tickets)
        exemption = shown_exemption.get()
        return replace(by, exemption=exemption) if exemption else by

    async def _verified(self, secret: str, tickets: bool) -> Credential:
        if not (secret.startswith((lfs_tickets.PREFIX, operators.PREFIX)) or logins.is_jwt(secret)):
            return Credential.of(secret)
        time = self.time
        by = await self._credential(secret, time, tickets)
        if by.flaw and time.known and not self._env.clock.bounds().known:
            # No majority backs this latest time, so it cannot prove that a secret is from the
            # future.
            return await self._credential(secret, time._replace(latest_ms=END_MS), tickets)
        return by

    async def _credential(self, secret: str, time: Now, tickets: bool) -> Credential:
        if tickets and secret.startswith(lfs_tickets.PREFIX):
            return lfs_tickets.credential(
                secret, self._env.config.cluster, time, self._env.signer.verify
            )
        if secret.startswith(operators.PREFIX):
            config = self._env.config
            signer = self._env.signer
            request = current()
            called = request.via if request and request.via else config.me
            return operators.credential(secret, config.cluster, called, time, signer.verify)
        if logins.is_jwt(secret):
            return await self.issuers.credential(secret, time)
        return Credential.of(secret)

    def ticket(self, credential: Credential, repository: RepoId, right: Right) -> str:
        """Issues a Git LFS ticket, which may be empty. See ``access/credentials/tickets.py``.
        Raises ``AccessRefused``."""
        if (
            credential.only or not credential.key
        ) and self.time.doubt_ms >= 1000 * lfs_tickets.LIFETIME_S:
            return ""  # an HTTP client can repeat its own credential instead
        config = self._env.config
        now_s = self._issued_at_s(lfs_tickets.LIFETIME_S)
        repository = self._catalog.lists.home_id(repository)
        return lfs_tickets.issue(
            by=credential,
            repository=repository,
            right=right,
            cluster=config.cluster,
            node=config.me,
            now_s=now_s,
            sign=self._env.signer.sign,
        )

    def signing_in(self, secret: str) -> Credential:
        """Returns the credential for the secret entered in the sign-in form: a token, or the secret
        from ``gitquorum open``."""
        if not secret.startswith(operators.PREFIX):
            return Credential.of(secret)
        cluster = self._env.config.cluster
        verify = self._env.signer.verify
        return operators.credential(secret, cluster, operators.PAGE, self.time, verify)

    def begin_session(self, credential: Credential) -> str:
        """Returns a session cookie for the credential. Raises ``AccessRefused``."""
        config = self._env.config
        now_s = (
            self.time.best_ms // 1000
            if credential.operator
            else self._issued_at_s(sessions.lifetime_s(credential))
        )
        if self.has_sign_outs:
            holder = rules.identify(self.state, credential, self.now).holder
            session = sign_outs.Session(
                secrets.token_hex(8), sign_outs.short_digest(holder), self.origin, self._version
            )
            credential = replace(credential, session=session)
        return sessions.begin(credential, config.cluster, config.me, now_s, self._env.signer.sign)

    def session(self, cookie: str) -> Credential:
        """Returns a cookie's credential. A forged or expired cookie is anonymous.
        Each decision checks whether the session has ended.
        Only the web UI accepts cookies."""
        if not cookie:
            return Credential()
        config = self._env.config
        by = sessions.credential(cookie, config.cluster, self.time, self._env.signer.verify)
        if by.login and all(each.name != by.login.issuer for each in config.issuers):
            return Credential()
        # Nobody could end a session that began at an earlier level.
        return by if by.session or not self.has_sign_outs else Credential()

    def named_by(self, cookie: str) -> Credential | None:
        """Returns a cookie's credential if any node might accept it, now or later."""
        cluster = self._env.config.cluster
        found = sessions.opened(cookie, cluster, self.time, self._env.signer.verify)
        return found[0] if found else None

    @property
    def has_sign_outs(self) -> bool:
        return Feature.SIGN_OUTS.allowed_at(self.state.level)

    @property
    def origin(self) -> str:
        """What a session is bound to. It changes when the cluster is restored or rolled back."""
        generation = generation_of(self.stored.lists)
        return sign_outs.short_digest(self._cluster.peers.identity.id, generation)

    def seal(self, form: Form, words: Sequence[str], lifetime_s: int) -> str:
        """Returns a signed cookie that contains ``words``.
        Any node can read it with ``unseal`` until it expires."""
        config = self._env.config
        ends_s = self._issued_at_s(lifetime_s) + lifetime_s
        return form.seal(
            [quote(word) for word in words],
            config.cluster,
            config.me,
            ends_s,
            self._env.signer.sign,
        )

    def unseal(self, form: Form, cookie: str) -> list[str] | None:
        payload = form.open(
            cookie, self._env.config.cluster, self.time.latest_ms, self._env.signer.verify
        )
        return payload and [unquote(word) for word in payload.words]

    def _issued_at_s(self, lifetime_s: int) -> int:
        """Returns the start of a new credential's lifetime.
        Raises ``AccessRefused`` if this node would not accept it."""
        time = self.time
        if time.doubt_ms >= 1000 * lifetime_s:
            raise undecided()
        return time.earliest_ms // 1000

    async def resolve(self, name: RepositoryName, by: Credential) -> RepositoryName:
        """Returns the repository's current name, with its ID as ``key``. Every entry point must
        call this method first, because the services treat an unresolved name as an ID. The method
        checks no rights, so pass its result to ``require``.

        A known name rarely needs a majority query, because labels record renames (N5). An unknown
        name needs a query, because it may be new. The query runs only if the caller has read access
        to the name, so the delay leaks no information.
        """
        catalog = self._catalog
        if not catalog.loaded:
            try:
                await self.load()
            except NodeError:
                return Resolved(name.owner, name.name, name.key, name, unconfirmed=True)
        if name.key == ACCESS_REPOSITORY.key:
            return name

        known = catalog.lists.id_of(self.state.detour(name.key) or name.key)
        decision = await self.decide(by, Right.FETCH, known)
        allowed = decision.answer is Ruling.ALLOWED
        holder = catalog.lists.holder(name.key) if allowed else None
        if holder and self._may_be_recovered(holder):
            # No label announces a recovery; if the refresh fails, local reads use the old ID.
            await self._confirm_once(self._limit_s)
        confirmed = not allowed or catalog.lists.holder(name.key) or await self._confirm()
        found = catalog.lists.resolve(name, self.state.detour(requested_name(name).key))
        if confirmed:
            return found
        return Resolved(found.owner, found.name, found.key, name, unconfirmed=True)

    def _may_be_recovered(self, repository: RepoId) -> bool:
        """Whether the repository may have been recovered: it has no majority, its lost voters were
        drained, and the repository list still has a majority. A mere outage does not qualify,
        because it must not slow down local reads."""
        silent = self._cluster.peers.silent
        listing = self._catalog.get(repository)
        if not silent or listing is None or silent.intersection(self._catalog.wanted(repository)):
            return False

        def lost(voters: VoterSet) -> bool:
            return len(set(voters.nodes) - silent) < voters.majority

        replica = self._replicas.peek(repository)
        known = self._cluster.locator.known.get(repository, listing.voters)
        newest = replica.voters if replica and replica.voters.number > known.number else known
        return lost(newest) and not lost(self.voters or self._catalog.founders)

    def nearest(self, name: RepositoryName) -> RepositoryName:
        """Returns the outpost that serves this repository to this node's clients, or ``name`` if
        there is no such outpost."""
        if not (isinstance(name, Resolved) and name.has_outposts):
            return name
        listing = self._catalog.get(name.key)
        request = current()
        patience = current_patience()
        if patience:
            patience.has_alternative = no_alternative
        outpost = listing.outpost_in(self._cluster.nodes.region) if listing else None
        if outpost is None:
            return name
        is_in_use = partial(self._cluster.outposts.in_use, name.key, outpost)
        if request is not None and not request.resolves_name:
            if request.repository != outpost.id:
                return name
        elif not is_in_use():
            if patience:
                patience.has_alternative = is_in_use
            return name
        if request is not None:
            request.outpost = outpost.region
        return replace(name, id=outpost.id, outpost=outpost)

    async def require(self, credential: Credential, right: Right, on: Target = CLUSTER) -> Who:
        """Returns the caller's identity if it has the right. Raises ``AccessRefused`` otherwise."""
        decision = await self.decide(credential, right, on)
        if decision.answer is not Ruling.ALLOWED:
            raise AccessRefused(decision)
        return decision.who

    async def decide(self, credential: Credential, right: Right, on: Target = CLUSTER) -> Decision:
        """Applies ``rules.decide``, refreshing the records first if they are too old for the
        decision to be trusted."""
        if self.open:
            reason = self._closed_although_open(right, on)
            return Decision(Ruling.FORBIDDEN if reason else Ruling.ALLOWED, EVERYBODY, reason)
        if self.known or credential.operator or credential.flaw:
            decision = self.judge(credential, right, on)
            if (
                credential.operator
                and decision.answer is Ruling.FORBIDDEN
                and await self.try_refresh()
            ):
                # The repository may have just been unarchived.
                return self.judge(credential, right, on)
            final = decision.answer in (Ruling.ALLOWED, Ruling.UNKNOWN)
            if final or credential.operator or credential.flaw or credential == Credential():
                return decision
        give_up_at = self._env.clock.now() + self._limit_s
        while await self._confirm(give_up_at - self._env.clock.now()):
            # A query that has waited long may be too old when it ends.
            if self.known or self.age_s <= QUERY_TIMEOUT_S:
                return self.judge(credential, right, on)
        reason = (
            "this node cannot confirm access rights with its peers: try again, or use another node"
        )
        return Decision(Ruling.UNKNOWN, rules.ANONYMOUS, reason)

    def _closed_although_open(self, right: Right, on: Target) -> str:
        if right > Right.READ and (on if isinstance(on, str) else on.key) == ACCESS_REPOSITORY.key:
            return f"{ACCESS_REPOSITORY} is reserved for the lists of nodes and repositories"
        if isinstance(on, Proposing):
            return Feature.PROPOSALS.refusal("a proposal", self.state.level)
        return ""

    def judge(self, credential: Credential, right: Right, on: Target) -> Decision:
        """Decides from the local records, without refreshing them."""
        session = credential.session
        if session and sign_outs.has_ended(self.stored.lists, session, self.origin):
            credential = Credential(flaw="this session has ended: sign in again")
        time, latest = self._cached_time()
        decision = rules.decide(self.state, credential, latest, right, on)
        used = credential.key or credential.sha256
        if used and not (decision.who.problem or credential.login):
            self.uses.note(used, time.best_ms // DAY_MS, announced_end(decision.who))
        if (
            decision.answer is Ruling.UNIDENTIFIED
            and decision.who.problem
            and (decision.who.ends or decision.who.expires_at)
        ):
            who = rules.identify(self.state, credential, time.earliest)
            if not who.problem:
                return Decision(Ruling.UNKNOWN, decision.who, UNDECIDED_EXPIRY)
            return decision._replace(reason=who.problem)
        return decision

    def allows(self, credential: Credential, right: Right, on: Target) -> bool:
        """Whether the cluster is open, or the local records give the right."""
        if self.open and isinstance(on, Proposing):
            return not self._closed_although_open(right, on)
        return self.open or self.judge(credential, right, on).answer is Ruling.ALLOWED

    def is_guest(self, credential: Credential, repository: RepoId) -> bool:
        """Whether the client has no role in the repository, by the local records."""
        if self.open:
            return False
        who = self.judge(credential, Right.FETCH, repository).who
        return rules.is_guest(self.state, who.holder, repository)

    async def require_role(self, credential: Credential, repository: RepoId) -> None:
        """Guards the history of pushes, which names the refs that a repository had while it was
        private. Raises ``AccessRefused``."""
        who = await self.require(credential, Right.READ, repository)
        if self.is_guest(credential, repository):
            reason = "the history of pushes needs a role in the repository: ask one of its admins"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))

    @property
    def revision(self) -> tuple[int, int]:
        """A value that changes whenever the records do, except those of ``_MARK_PREFIXES``."""
        return self._loaded[0], self._catalog.rights_version

    @property
    def known(self) -> bool:
        """Whether the records are recent enough to base decisions on."""
        return self.open or self._age.acceptable

    @property
    def builds_index(self) -> bool:
        return self._follower.builds

    @property
    def voters(self) -> VoterSet | None:
        """The voters of ``gitquorum/access``, or ``None`` if its replica is not in memory."""
        replica = self._replicas.peek(ACCESS_REPOSITORY.key)
        return None if replica is None else replica.voters

    @property
    def age_s(self) -> float:
        """The time since a majority confirmed the records, or since startup if they were never
        confirmed."""
        return self._env.clock.now() - (
            self._started_at if isinf(self._age.confirmed_at) else self._age.confirmed_at
        )

    @property
    def problem(self) -> str:
        """The problem to report in /health, or an empty string."""
        if unreadable := self.unreadable:
            return (
                f"alarm on {ACCESS_REPOSITORY}: the record {min(unreadable)} cannot be read: "
                "repair it, or upgrade this node"
            )
        return "" if self.known else "this node cannot confirm access rights with its peers"

    @property
    def now(self) -> datetime:
        """The current time, for display."""
        return self._cached_time()[0].best

    @property
    def time(self) -> Now:
        """The bounds by which credentials are issued and checked."""
        return self._age.time()

    def _cached_time(self) -> tuple[Now, datetime]:
        """Returns the bounds and the latest time.
        They are cached for ``NOW_S``, because each push reads them seven times."""
        now = self._env.clock.now()
        if now >= self._time[0] or not self._time[1].known:
            time = self._age.time()
            self._time = now + NOW_S, time, time.latest
        return self._time[1:]

    # ------------------------------------------------------------ the records

    @property
    def _version(self) -> int:
        """The version of the loaded records.
        It is 0 if they were loaded before a rejoin, which may have replaced history."""
        incarnation, version = self._loaded
        return version if incarnation == self._storage.journal.identity.incarnation else 0

    async def run(self) -> None:
        """Keep the access records up to date until this task is cancelled."""
        clock = self._env.clock
        await self._resume()
        while True:
            confirmed = await self.probe()  # changes are still followed while a slow query goes on
            share = self._follow_share() if confirmed else FOLLOW_SHARE / 4
            pause_s = share * min(self._env.config.access_max_age_s, LONG_ACCESS_AGE_S)
            tried_at = clock.now()
            while (left_s := max(tried_at, self._age.confirmed_at) + pause_s - clock.now()) > 0:
                try:
                    replica = await self._replicas.get(ACCESS_REPOSITORY.key)
                    # For a set-aside replica, the wait below would return at once.
                    refuse_if_set_aside(replica)
                    damaged = self._follower.damaged
                    if damaged or await replica.wait_applied(self._version + 1, left_s):
                        await self._apply(await self._reader.local(replica))
                except NodeError as error:
                    if not self.open and self._is_new("followed"):
                        log.info("access rights not followed", reason=str(error))
                    await asyncio.sleep(min(left_s, 10 * PAUSE_S))

    def _follow_share(self) -> float:
        voters = self.voters if self._cluster.peers.heartbeats.large else None
        if voters is None:
            return FOLLOW_SHARE
        return VOTER_SHARE if self._env.config.me in voters.nodes else NON_VOTER_SHARE

    @property
    def confirmation(self) -> tuple[int, float] | Unset:
        """The last version that a majority confirmed, and the age of that confirmation.
        Heartbeat replies include this pair."""
        return UNSET if self._storage.fence.refusal else self._age.shared

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        """Adopts a peer's confirmation (B6). Only non-voters do this.
        Voters always query a majority themselves."""
        if not pong.access:
            return
        version, age_s = pong.access
        replica = self._replicas.peek(ACCESS_REPOSITORY.key)
        usable = replica is not None and not (
            replica.votes
            or replica.aside
            or self._follower.incomplete
            or self._storage.fence.refusal
        )
        if usable and 0 < version <= self._version:
            self._age.adopt(version, age_s, self._cluster.peers.heartbeats.asked_at(peer))

    async def _resume(self) -> None:
        """Loads the stored access records at startup, so that a node can serve even if it restarts
        during a partition."""
        with suppress(NodeError):
            stamp = await self._age.stored()
            if stamp:
                while self._storage.fence.refusal:  # noqa: ASYNC110 - once in a process
                    await asyncio.sleep(PAUSE_S)
                await self._apply(
                    await self._reader.local(await self._replicas.get(ACCESS_REPOSITORY.key))
                )
                if self._version >= stamp.version:
                    self._age.resume(stamp)

    async def try_refresh(self, *, needed: bool = False) -> bool:
        """Refreshes the records from a majority, with a new query. Returns whether it succeeded.
        It waits through a short outage only if ``needed``, that is, if the caller cannot do with
        the local records."""
        return self.open or await (self._confirm() if needed else self._confirm_once(self._limit_s))

    async def require_fresh(self) -> None:
        """Like ``try_refresh``, for a write. Even "not found" or "unchanged" needs this.
        Raises ``ReadUnavailable``."""
        self._skip_pause.set()
        if not await self.try_refresh(needed=True):
            raise ReadUnavailable("access rights cannot be changed without a majority")

    async def probe(self) -> bool:
        """Like ``try_refresh``, for a caller that must answer promptly even if the voters are
        slow."""
        return self.open or await self._confirm_once(QUERY_TIMEOUT_S)

    async def refresh(self) -> None:
        """Like ``try_refresh``, but also runs in an open cluster. Raises ``ReadUnavailable``."""
        retry = self._cluster.peers.outages.retry()
        while not await self._shared_query():
            if not await retry.after(self._failure):
                raise ReadUnavailable(str(self._failure))

    async def refresh_for_write(self) -> None:
        """Like ``refresh``, but skips the pause between queries.
        The caller must have checked the client's rights."""
        self._skip_pause.set()
        await self.refresh()

    async def load(self, at_least: int = 0) -> None:
        """Loads the records that this node has applied. Raises ``NodeError``."""
        await self._read_repair.wait_in_service(ACCESS_REPOSITORY.key)
        replica = await self._replicas.get(ACCESS_REPOSITORY.key)
        await self._apply(await self._reader.local(replica, at_least))
        self._catalog.loaded = True

    async def _confirm(self, limit_s: float | None = None) -> bool:
        """Returns whether a new query has succeeded, if necessary after a short outage."""
        now = self._env.clock.now
        give_up_at = now() + (self._limit_s if limit_s is None else limit_s)
        retry = self._cluster.peers.outages.retry()
        while not await self._confirm_once(give_up_at - now()):
            if now() >= give_up_at or not await retry.after(self._failure):
                return False
        return True

    async def _confirm_once(self, limit_s: float) -> bool:
        """Waits for a new query. A read gives up on silence by itself, but this one may have to
        wait for an earlier query. If that query fails, the caller does not sit through the same
        silence again."""
        query = self._shared_query()
        failures = self._failures
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while not (await asyncio.wait([query], timeout=QUERY_TIMEOUT_S))[0]:
                    if self._failures > failures:
                        return False
                return query.result()
        return False

    def _shared_query(self) -> asyncio.Future[bool]:
        if self._next is None:
            self._next = self._tasks.spawn(self._query())
        return asyncio.shield(self._next)

    async def _query(self) -> bool:
        clock = self._env.clock
        async with self._querying:  # waits for the previous query
            with suppress(TimeoutError):
                async with asyncio.timeout(self._queried_at + PAUSE_S - clock.now()):
                    await self._skip_pause.wait()
            # Requests that arrive from now on need a later query.
            self._next = None
            self._skip_pause.clear()
            self._queried_at = clock.now()
            try:
                await self._read_repair.wait_in_service(ACCESS_REPOSITORY.key)
                replica = await self._replicas.get(ACCESS_REPOSITORY.key)
                asked_at = clock.instant()
                register = await self._reader.linearizable(replica)
                await self._apply(register)
            except NodeError as error:
                self._failure = error.with_traceback(None)
                self._failures += 1
                if self._is_new("known"):
                    log.info("access rights not known", reason=str(error))
                return False
            self._logged.clear()
            await self._age.renew(asked_at, self._version)
            return True

    def _is_new(self, trouble: str) -> bool:
        """Whether to log this problem.
        A problem is not logged again until a majority has answered."""
        known = trouble in self._logged
        self._logged.add(trouble)
        return not known

    async def _apply(self, register: Register) -> None:
        """Read the records that have changed."""
        incarnation = self._storage.journal.identity.incarnation
        async with self._applying:
            refs = register.refs
            version = register.position.version
            again = self._follower.incomplete or self._follower.damaged
            oldest_wanted = self._version if again else self._version + 1
            if version < oldest_wanted:
                return

            cluster_records = await self._changed_cluster_records(register)
            lists = self.stored.lists.updated(cluster_records)
            continuous = incarnation == self._loaded[0]
            followed = await self._follower.follow(register, continuous=continuous)

            # There must be no await from here on, so that names and rights change together (N4).
            lists = replace(lists, entries=followed.entries)
            self.stored = replace(followed.rights, lists=lists)
            self._state = AccessState(lists=lists) if self.open else self.stored
            self.changed.set()
            if version > self._version:
                # Skip the pause, so that a client who just lost access is refused at once.
                self._skip_pause.set()
            self.refs = refs
            # Versions that were skipped may have undone each other.
            is_next = self._loaded == (incarnation, version - 1)
            self._loaded = (incarnation, version)
            read = {**cluster_records, **followed.changed}
            listed = [tag for tag in read if tag.startswith(LIST_PREFIXES)]
            are_marks = bool(read) and all(tag.startswith(_MARK_PREFIXES) for tag in read)
            only_marks = is_next and are_marks
            self._catalog.advance(lists, version, listed, followed.index, only_marks=only_marks)

            self._note_unreadable(read)
            for tag, blob in islice(read.items(), SHARED_MAX):
                if blob and len(blob) <= SHARED_BYTES_MAX and tag.startswith(ENTRY_PREFIX):
                    self.shared[refs[tag].oid] = tag, blob

    async def _changed_cluster_records(self, register: Register) -> dict[RefName, bytes | None]:
        """Reads the cluster records that differ from the loaded ones. ``None`` means deleted.
        Raises ``ReadUnavailable``."""
        refs = register.refs.resident
        changed = refs.keys_changed_since(self.refs.resident)
        tags = [tag for tag in changed if tag.startswith(CLUSTER_PREFIX)]
        if not tags:
            return {}
        oids = {tag: refs[tag].oid for tag in tags if tag in refs}
        replica = await self._replicas.get(ACCESS_REPOSITORY.key)
        blobs = await replica.read_blobs(register, set(oids.values()))
        missing = [tag for tag, oid in oids.items() if not blobs.get(oid)]
        if missing:
            self._storage.damage_signs.add(register, f"records are missing: {min(missing)}")
            raise ReadUnavailable(
                f"the record {min(missing)} is missing on this node; ask another node"
            )
        return {tag: blobs[oids[tag]] if tag in oids else None for tag in tags}

    def _note_unreadable(self, changed: Container[RefName]) -> None:
        with suppress(ListUnreadable):  # the damage is reported where it is found
            found = dict(islice(self.state.unreadable.items(), UNREADABLE_MAX))
            for tag, reason in found.items():
                if tag in changed:
                    log.error("access record not readable", tag=tag, reason=reason)
            self.unreadable = list(found)


def undecided() -> AccessRefused:
    """Returns the refusal to issue a credential while the clocks cannot decide."""
    return AccessRefused(Decision(Ruling.UNKNOWN, rules.ANONYMOUS, UNDECIDED_EXPIRY))
