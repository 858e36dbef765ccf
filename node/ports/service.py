"""The operations that the API needs from a node: writes, reads, and status."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from typing import Literal, Protocol

from node.access.log import RecordChange
from node.access.rules import CLUSTER, Credential, Decision, Right, Target, Who
from node.access.snapshot import Snapshot
from node.access.tokens import Token
from node.ports.bundles import Bundles
from node.ports.contents import Contents
from node.ports.hooks import Hooks
from node.ports.journal import TransactionRecord
from node.ports.levels import Upgrades
from node.ports.lfs import Forked, LargeFiles, Locks
from node.ports.names import Names
from node.ports.nodes import NodeAdministration
from node.ports.objects import Stored
from node.ports.outposts import Outposts
from node.ports.overview import Overview
from node.ports.quotas import Quotas
from node.ports.recovery import Recovery
from node.ports.snapshots import Snapshots
from node.protocol.consensus.outcome import Base, Outcome
from node.protocol.levels import FINAL, Levels
from node.protocol.location_queries import Location
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, Position, RefName, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register


class Consistency(Enum):
    """How fresh a read is."""

    LINEARIZABLE = "linearizable"
    """Sees every acknowledged change; needs a majority."""
    LOCAL = "local"
    """Sees what this node has applied. It never waits, may be out of date, and is labeled as such."""


@dataclass(slots=True)
class Bounded:
    """The consistency of one request: it sees every change that was acknowledged ``max_age_s`` before it arrived."""

    max_age_s: float
    age_s: float = 0.0
    """An upper bound on the age of the answer, which the read sets."""

    @property
    def value(self) -> str:
        return f"bounded={self.max_age_s:g}"


ReadConsistency = Consistency | Bounded


@dataclass(frozen=True, slots=True)
class ReplicaView:
    """One node's copy of a repository."""

    node: NodeId
    state: str
    """current, lagging, divergent, in doubt, offline."""
    position: Position | None
    applied: int | None = None


@dataclass(frozen=True, slots=True)
class PeerState:
    """The state of a peer, as this node sees it."""

    node: NodeId
    url: str
    state: str
    """alive or suspected."""
    reason: str = ""
    last_seen_s: float | None = None
    """Seconds since it last answered."""


@dataclass(frozen=True, slots=True)
class NodeState:
    """The node's state, as /health and ``status`` show it."""

    node: NodeId
    cluster: str
    incarnation: int
    quorum: int
    voters: tuple[NodeId, ...]
    peers: tuple[PeerState, ...]
    transport: str
    transport_up: bool
    transport_detail: str
    ready: bool
    """Whether the node has replayed its journal, removed leftovers, and is serving."""
    write_ready: bool
    """Whether a quorum is reachable."""
    problem: str = ""
    """Why the node is not ready, in one line."""
    failed: bool = False
    """The disk has failed: this node neither votes nor learns until it is restarted."""
    standing: Literal["member", "new", "starting", "rejoining", "stopped"] = "member"
    """The node's membership state (R4)."""
    standing_reason: str = ""
    standing_since_ms: int = 0
    """When the standing began, by this node's clock, or 0 if unknown."""
    waits_for: str = ""
    """What the node waits for, if it is not a member."""
    last_repair: str = ""
    """The latest damage that was repaired, and when, in one line."""
    maintenance: str = ""
    """What repacking has done and saved since the start, in one line."""
    hook_key: str = ""
    """The fingerprint of the webhook key, or empty without ``hook_targets``."""
    hook_targets: tuple[str, ...] = ()
    open_to_network: bool = False
    ssh: Literal["off", "open", "closed"] = "off"
    host_keys: tuple[str, ...] = ()
    """SSH's public keys, as ``known_hosts`` has them."""
    clock_skew_s: float = 0.0
    history_whole: bool = True
    """``False`` until the history that snapshots have skipped is on this node's disk (K10)."""
    repositories: int | None = None
    """The number of repositories that this node votes on, or ``None`` if they are not counted."""
    without_quorum: int = 0
    unrestored: int = 0
    """Repositories that it has yet to restore after rejoining."""
    lfs_missing: int | None = 0
    """The number of large files that are not on this node's disk yet, or ``None`` until it has counted them (L6)."""
    lfs_store: str = ""
    """The bucket; empty without one."""
    lfs_store_problem: str = ""
    """Why the bucket does not work, as of its last check."""
    on_fallback: tuple[NodeId, ...] = ()
    """Peers that get messages over HTTP, because they or this node have lost the broker."""
    levels: Levels = FINAL
    region: str = ""
    """The node's region, or empty if the cluster has only one."""
    read_replicas: int = 0
    behind_s: float = 0.0
    cluster_id: str = ""
    """The cluster ID, which is empty until the node belongs to a cluster."""
    other_clusters: tuple[tuple[NodeId, str], ...] = ()
    """The peers that belong to another cluster, with that cluster's ID."""
    stopping: bool = False
    """Whether the node is shutting down. It still votes and answers, but load balancers should stop using it."""


@dataclass(frozen=True, slots=True)
class SshState:
    """The state of the SSH port."""

    word: Literal["off", "open", "closed"] = "off"
    problem: str = ""
    """What an operator has to repair."""


@dataclass(frozen=True, slots=True)
class UploadPackRequest:
    """A well-formed request for ``git upload-pack``."""

    body: bytes
    protocol: str
    """The client's ``Git-Protocol`` header, or empty."""
    same: bytes
    """A key that is equal for two requests that get the same answer from the same version."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """A progress notice, sent periodically while a fetch is queued."""

    before: int
    """Number of fetches ahead of it."""


@dataclass(frozen=True, slots=True)
class Command:
    """One ref of a push, from ``old`` to ``new``."""

    ref: str
    """The ref name as the client sent it, not checked yet. Bytes that are not UTF-8 are surrogates."""
    old: Oid
    new: Oid

    @property
    def deletes(self) -> bool:
        return self.new == ZERO_OID


@dataclass(frozen=True, slots=True)
class TokenRequest:
    """A request for a new token."""

    holder: str
    """An account, or a repository."""
    name: str
    may: Literal["read", "write", "all"] | None
    """The scope. ``None`` means that of the token that ``rotate`` replaces, or else write."""
    days: int | None
    """The lifetime in days, or ``None`` if the token does not expire."""
    rotate: bool
    """Whether to replace the token of that name, which then works for another day."""
    minutes: int | None = None
    """The lifetime in minutes, which overrides ``days``."""
    refs: tuple[str, ...] | None = None
    """The only refs that it may write. ``None``: those of the token that ``rotate`` replaces, else any."""
    default_lifetime: bool = False
    """The client did not choose ``days``. That must not prolong a token with a lifetime in minutes."""


@dataclass(frozen=True, slots=True)
class NewToken:
    """Show ``secret`` only if the outcome is committed, and only once."""

    secret: str = field(repr=False)
    name: str
    """The display name, such as ``ada/laptop``."""
    token: Token
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class AccessLogPage:
    """Changes of access records, oldest first."""

    changes: Sequence[RecordChange]
    next: int | None
    """``since`` of the next page; ``None``: this is the last one."""


class AccessControl(Protocol):
    """Decides who may do what. Every entry point checks this before it reads or looks up anything."""

    @property
    def snapshot(self) -> Snapshot:
        """The records, for lists of what a caller may read."""
        ...

    @property
    def open(self) -> bool:
        """Whether access control is off."""
        ...

    @property
    def known(self) -> bool:
        """Whether this node can decide without querying other nodes."""
        ...

    @property
    def now(self) -> datetime: ...

    async def try_refresh(self) -> bool:
        """Brings the records up to date as of this call or later. Returns false if that fails."""
        ...

    async def credential(self, secret: str, *, tickets: bool = False) -> Credential:
        """Returns the credential for a client's secret: a token, an operator's secret, a company login, or nothing. Only Git
        LFS accepts ``tickets``."""
        ...

    def ticket(self, credential: Credential, repository: RepoId, right: Right) -> str:
        """Issues a Git LFS ticket, which may be empty. See ``access/tickets.py``."""
        ...

    def signing_in(self, secret: str) -> Credential:
        """Returns the credential for the sign-in form's input: a token, or the secret from ``gitquorum open``."""
        ...

    def begin_session(self, credential: Credential) -> str:
        """Returns a session cookie for the credential."""
        ...

    def session(self, cookie: str) -> Credential:
        """Returns a cookie's credential, which is anonymous if it is forged or expired. Only the web UI accepts cookies."""
        ...

    async def resolve(self, name: RepositoryName, by: Credential) -> RepositoryName:
        """Resolves a client's name to the repository's current name, with its id as ``key``. Every entry point calls this
        first, because the service treats any other name as an id. It refuses nothing; pass the result to ``require``."""
        ...

    def nearest(self, name: RepositoryName) -> RepositoryName:
        """The outpost that serves this node's clients in place of a resolved name now, or else that name."""
        ...

    async def decide(self, credential: Credential, right: Right, on: Target = CLUSTER) -> Decision: ...

    async def require(self, credential: Credential, right: Right, on: Target = CLUSTER) -> Who:
        """Raises ``AccessRefused``."""
        ...


class Service(Protocol):
    """A running node as the API sees it (``node.runtime.Runtime``)."""

    def state(self) -> NodeState: ...

    @property
    def access(self) -> "AccessControl": ...

    @property
    def names(self) -> Names: ...

    @property
    def outposts(self) -> Outposts: ...

    @property
    def recovery(self) -> Recovery: ...

    @property
    def hooks(self) -> Hooks: ...

    @property
    def contents(self) -> Contents: ...

    @property
    def bundles(self) -> Bundles: ...

    @property
    def overview(self) -> Overview: ...

    @property
    def upgrade(self) -> Upgrades: ...

    @property
    def nodes(self) -> NodeAdministration: ...

    @property
    def snapshots(self) -> Snapshots: ...

    @property
    def files(self) -> LargeFiles: ...

    @property
    def locks(self) -> Locks: ...

    @property
    def quotas(self) -> Quotas: ...

    async def edit_access(self, by: Credential, patch: Mapping[str, object]) -> Outcome | None:
        """Changes accounts, groups and rights (``access/edit.py``). Returns ``None`` if the patch changes nothing.

        Raises:
            AccessRefused, RecordRefused, NameRefused, RepositoryAbsent, ReadUnavailable, Busy: nothing was changed.
        """
        ...

    async def create_token(self, by: Credential, wish: TokenRequest) -> NewToken:
        """Raises as ``edit_access``, and ``TokenExists``."""
        ...

    async def access_log(self, since: int, limit: int, consistency: ReadConsistency, at_least: int = 0) -> AccessLogPage:
        """Returns the changes by ``edit_access`` and ``create_token`` after version ``since`` of their register, from at most
        ``limit`` versions. Nothing is filtered: the caller decides who may see what.

        Raises:
            ReadUnavailable, VersionNotReached, Busy.
        """
        ...

    async def create(
        self, name: RepositoryName, *, by: Credential, head: RefName | None, key: str | None, home: str = ""
    ) -> Outcome:
        """Creates a repository, or returns REJECTED if it exists. If it was created with the same ``key``, returns the original
        outcome again. Raises ``RecordRefused`` if ``home`` names no region."""
        ...

    async def fork(self, source: RepositoryName, name: RepositoryName, *, by: Credential, key: str | None) -> Forked:
        """REJECTED if ``name`` exists, unless it is an unfinished fork of ``source``. Raises ``ReadRefused`` too."""
        ...

    async def delete(self, name: RepositoryName, *, by: Credential, key: str | None, permanent: bool = False) -> Outcome:
        """Deletes a repository. It goes to the trash, if the cluster has one and the deletion is not ``permanent``."""
        ...

    async def set_head(self, name: RepositoryName, head: RefName, *, by: Credential) -> Outcome:
        """Change the default branch. REJECTED if that branch does not exist. ``head`` is a valid name."""
        ...

    async def mark(self, name: RepositoryName, *, by: Credential, now: bool) -> Outcome:
        """Starts a sweep (K3), which the nodes finish. ``now`` keeps only what refs reach now. Also raises ``ReadRefused``."""
        ...

    def check_push(self, name: RepositoryName) -> None:
        """Raises ``Busy`` if a push would be refused for load now. It is called when a client lists refs before a push."""
        ...

    async def push(
        self,
        name: RepositoryName,
        commands: Sequence[Command],
        pack: AsyncIterator[bytes],
        *,
        by: Credential,
        atomic: bool = False,
        shallow: Sequence[Oid] = (),
        options: Sequence[bytes] = (),
        progress: Callable[[str], None] = lambda line: None,
        say: Callable[[str], None] = lambda text: None,
        key: str | None = None,
        stores: Oid | None = None,
    ) -> Outcome:
        """Handles a push, from the first byte of its pack to its outcome. ``pack`` might not be read to its end; a client that
        sends none has an ``EMPTY_PACK``. ``shallow`` are the commits at which its history is cut. ``options`` are those of
        ``git push -o``. ``progress`` gets periodic status lines, and ``say`` the output of ``Config.pre_receive``. ``key`` is
        recorded for ``pushed_with``. A push without commands ``stores`` an object of its pack, which then lasts as if a ref to
        it had just been deleted (K3).

        Raises, and then nothing was written:
            PackRefused: in git's own words.
            DiskRefused: this node's disk has no room, or has failed.
            AccessRefused: ``by`` may not push here.
            Busy: too many pushes are under way.
            ReadUnavailable: this node's copy is damaged and cannot be repaired in time, or this node is no member now.
            An exception of ``pack`` is passed on.
        """
        ...

    async def pushed_with(self, name: RepositoryName, key: str, version: int) -> Outcome | None:
        """The committed push with this key. ``None``: there is none up to ``version``. Raises ``ReadUnavailable`` if this node
        cannot tell."""
        ...

    async def read(
        self, name: RepositoryName, consistency: ReadConsistency, at_least: int = 0, *, client: str = ""
    ) -> Register:
        """The committed value. Its refs may be served at once; its objects are on this disk. ``at_least`` is a version that the
        reader has already seen: with any consistency, the read waits for it, or is refused. ``client``, here and below, is for
        fair turns when many wait: ``client_of(who.name)``, or an anonymous client's address.

        Raises:
            RepositoryAbsent, ReadUnavailable, VersionNotReached, Busy.
        """
        ...

    async def require_exists(self, name: RepositoryName, consistency: ReadConsistency, *, client: str = "") -> Register:
        """Returns what this node has applied, for an answer that shows only that the repository exists. Peers are queried only
        if it does not exist on this node and ``consistency`` needs certainty.

        Raises:
            RepositoryAbsent, Busy.
            ReadUnavailable: at once, if a read of this consistency would certainly be refused.
        """
        ...

    def expect_fetch(self, register: Register) -> None:
        """Starts writing the files for refs that a client has been shown, while the client works out what to fetch."""
        ...

    def upload_pack(
        self, register: Register, wanted: UploadPackRequest, *, client: str = ""
    ) -> AsyncIterator[bytes | Stored | Waiting]:
        """git's answer, as fast as it is read; closing the iterator ends it. The first piece is ``bytes``. At most
        ``Config.fetches_max`` run at once; a fetch that waits for its turn gets a ``Waiting`` every few seconds.

        Raises, while it is read:
            FetchFailed: git failed half-way.
            RepositoryAbsent, Busy, StorageError: before the first byte.
        """
        ...

    async def replicas(self, name: RepositoryName) -> Sequence[ReplicaView]: ...

    async def history(self, name: RepositoryName, since: int, limit: int, *, earlier: bool = False) -> Sequence[HistoryEntry]:
        """Returns committed changes. ``earlier`` adds deleted repositories of this name, which only cluster admins may see."""
        ...

    async def repositories(self, after: str, limit: int, wanted: Callable[[RepoId], bool] = bool) -> Sequence[Register]:
        """Returns repositories sorted by current name, without refs. Version 0 means that none of its voters answers.
        Repositories that are not ``wanted`` may be skipped."""
        ...

    async def where(self, name: RepositoryName) -> tuple[Location, Sequence[NodeId], Sequence[NodeId]]:
        """The voters in force, those that placement wants, and the read replicas. Raises ``ReadRefused``."""
        ...

    async def transaction(self, txn: TxnId, *, by: Credential, earlier: bool = False) -> TransactionRecord | None:
        """Returns a record from this node or any peer; a settled one wins over an unknown one. Only its sender and the
        repository's readers see it, by this node's current rights. ``earlier`` is as in ``history``, but a deletion itself and
        what was never written are not hidden. Looking up a hidden record takes the same steps as a missing one."""
        ...

    async def outcome_at(self, txn: TxnId, base: Base, *, by: Credential) -> TransactionRecord | None:
        """Returns the outcome and position for a client that got ``unknown`` with this base, even if no node has a record.
        Without a majority it may stay unknown. Returns ``None`` if ``by`` may not read that repository, or the id belongs to
        another one. An id of another repository that is hidden from ``by`` counts as unused.

        Raises:
            AccessRefused: this node does not know the rights.
            VersionNotReached, Busy, NotAMember.
        """
        ...

    async def size_bytes(self, name: RepositoryName) -> int: ...
