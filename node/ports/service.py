"""What the API asks a node: writes, reads, and status."""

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
from node.protocol.ids import ZERO_OID, NodeId, Oid, Position, RefName, RepoId, TxnId
from node.protocol.levels import FINAL, Levels
from node.protocol.locations import Location
from node.protocol.messages import HistoryEntry
from node.protocol.names import RepositoryName
from node.protocol.outcome import Base, Outcome
from node.protocol.register import Register


class Consistency(Enum):
    """How fresh a read is."""

    LINEARIZABLE = "linearizable"
    """Sees every acknowledged change; needs a majority."""
    LOCAL = "local"
    """What this node has applied. Never waits, may be out of date, and says so."""


@dataclass(slots=True)
class Bounded:
    """The consistency of one request: it sees every change that was acknowledged ``max_age_s`` before it arrived."""

    max_age_s: float
    age_s: float = 0.0
    """Set by the read: how old its answer is, at most."""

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
    """For /health and ``status``."""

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
    """Replayed, swept, serving."""
    write_ready: bool
    """A quorum is reachable."""
    problem: str = ""
    """Why not, in one line."""
    failed: bool = False
    """The disk has failed: this node neither votes nor learns until it is restarted."""
    standing: Literal["member", "new", "starting", "rejoining", "stopped"] = "member"
    """member, new, starting, rejoining or stopped (R4)."""
    standing_reason: str = ""
    standing_since_ms: int = 0
    """By this node's clock; 0 if unknown."""
    waits_for: str = ""
    """What the node waits for, if it is not a member."""
    last_repair: str = ""
    """The latest damage that was repaired, and when, in one line."""
    maintenance: str = ""
    """What repacking has done and saved since the start, in one line."""
    hook_key: str = ""
    """Its fingerprint; empty without ``hook_targets``."""
    hook_targets: tuple[str, ...] = ()
    open_to_network: bool = False
    ssh: Literal["off", "open", "closed"] = "off"
    host_keys: tuple[str, ...] = ()
    """SSH's public keys, as ``known_hosts`` has them."""
    clock_skew_s: float = 0.0
    history_whole: bool = True
    """K10: ``False`` until the history that snapshots have skipped is on this node's disk."""
    repositories: int | None = None
    """Those that this node votes on. ``None``: not counted."""
    without_quorum: int = 0
    unrestored: int = 0
    """Repositories that it has yet to restore after rejoining."""
    lfs_missing: int | None = 0
    """L6: large files that are not on this node's disk yet. ``None``: it has not counted them."""
    lfs_store: str = ""
    """The bucket; empty without one."""
    lfs_store_problem: str = ""
    """Why the bucket does not work, as of its last check."""
    on_fallback: tuple[NodeId, ...] = ()
    """Peers that get messages over HTTP, because they or this node have lost the broker."""
    levels: Levels = FINAL
    region: str = ""
    """Empty if the cluster has only one."""
    read_replicas: int = 0
    behind_s: float = 0.0
    cluster_id: str = ""
    """Empty until the node belongs to a cluster."""
    other_clusters: tuple[tuple[NodeId, str], ...] = ()
    """The peers that belong to another cluster, with that cluster's ID."""
    stopping: bool = False
    """The node was told to stop. It still votes and answers, but load balancers should leave it."""


@dataclass(frozen=True, slots=True)
class SshState:
    """Of the port."""

    word: Literal["off", "open", "closed"] = "off"
    problem: str = ""
    """What an operator has to repair."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """A well-formed request for ``git upload-pack``."""

    body: bytes
    protocol: str
    """The client's ``Git-Protocol`` header, or empty."""
    same: bytes
    """Equal for two requests that get the same answer from the same version."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """Sent now and then while a fetch waits for its turn."""

    before: int
    """Number of fetches ahead of it."""


@dataclass(frozen=True, slots=True)
class Command:
    """One ref of a push, from ``old`` to ``new``."""

    ref: str
    """As the client sent it, not checked yet; bytes that are not UTF-8 are surrogates."""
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
    """``None``: what the token allows that ``rotate`` replaces, else write."""
    days: int | None
    """How long it works; ``None``: it does not end."""
    rotate: bool
    """Replace the one of that name, which works for another day."""
    minutes: int | None = None
    """Takes the place of ``days``."""
    refs: tuple[str, ...] | None = None
    """The only refs that it may write. ``None``: those of the token that ``rotate`` replaces, else any."""
    default_lifetime: bool = False
    """The client did not choose ``days``. That must not prolong a token with a lifetime in minutes."""


@dataclass(frozen=True, slots=True)
class NewToken:
    """Show ``secret`` only if the outcome is committed, and only once."""

    secret: str = field(repr=False)
    name: str
    """For people: ``ada/laptop``."""
    token: Token
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class AccessLogPage:
    """Changes of access records, oldest first."""

    changes: Sequence[RecordChange]
    next: int | None
    """``since`` of the next page; ``None``: this is the last one."""


class AccessControl(Protocol):
    """Who may do what. Every way in asks this before it reads or looks up anything."""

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
        """Whether this node can decide without asking others."""
        ...

    @property
    def now(self) -> datetime: ...

    async def ask(self) -> bool:
        """Have the records of now, or of later. False if that fails."""
        ...

    async def credential(self, secret: str, *, tickets: bool = False) -> Credential:
        """What a client has shown: a token, an operator's secret, a company login, or nothing. Only Git LFS takes
        ``tickets``."""
        ...

    def ticket(self, credential: Credential, repository: RepoId, right: Right) -> str:
        """See ``access/tickets.py``. It may be empty."""
        ...

    def signing_in(self, secret: str) -> Credential:
        """What the page's form was given: a token, or the word of ``gitquorum open``."""
        ...

    def begin_session(self, credential: Credential) -> str:
        """The cookie that names it."""
        ...

    def session(self, cookie: str) -> Credential:
        """What a cookie names; nothing, if it is forged or has ended. Only pages take one."""
        ...

    async def resolve(self, name: RepositoryName, by: Credential) -> RepositoryName:
        """Turns a client's name into the repository's present name, with its id as ``key``. Every way in calls this first:
        the service takes any other name for an id. It refuses nothing; pass the result to ``require``."""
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
        """Change accounts, groups and rights (``access/edit.py``). ``None``: everything is so already.

        Raises:
            AccessRefused, RecordRefused, NameRefused, RepositoryAbsent, ReadUnavailable, Busy: nothing was changed.
        """
        ...

    async def create_token(self, by: Credential, wish: TokenRequest) -> NewToken:
        """Raises as ``edit_access``, and ``TokenExists``."""
        ...

    async def access_log(self, since: int, limit: int, consistency: ReadConsistency, at_least: int = 0) -> AccessLogPage:
        """What was changed by ``edit_access`` and ``create_token`` after version ``since`` of their register, in ``limit``
        versions at most. It has everything: the caller knows who may see what.

        Raises:
            ReadUnavailable, VersionNotReached, Busy.
        """
        ...

    async def create(
        self, name: RepositoryName, *, by: Credential, head: RefName | None, key: str | None, home: str = ""
    ) -> Outcome:
        """REJECTED if it exists. If it was created with the same ``key``, returns the original outcome again. Raises
        ``RecordRefused`` if ``home`` names no region."""
        ...

    async def fork(self, source: RepositoryName, name: RepositoryName, *, by: Credential, key: str | None) -> Forked:
        """REJECTED if ``name`` exists, unless it is an unfinished fork of ``source``. Raises ``ReadRefused`` too."""
        ...

    async def delete(self, name: RepositoryName, *, by: Credential, key: str | None, permanent: bool = False) -> Outcome:
        """Into the trash, if the cluster has one and the deletion is not ``permanent``."""
        ...

    async def set_head(self, name: RepositoryName, head: RefName, *, by: Credential) -> Outcome:
        """Change the default branch. REJECTED if that branch does not exist. ``head`` is a valid name."""
        ...

    async def mark(self, name: RepositoryName, *, by: Credential, now: bool) -> Outcome:
        """K3: begin a sweep; the nodes finish it. ``now``: it keeps only what refs reach now. Raises ``ReadRefused`` too."""
        ...

    def check_push(self, name: RepositoryName) -> None:
        """For the refs that a client asks for before it pushes: raises ``Busy`` if the push itself would find no room now."""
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
        """A push, from the first byte of its pack to its outcome. ``pack`` may not be read to its end; a client that sends none
        has an ``EMPTY_PACK``. ``shallow`` are the commits at which its history is cut. ``options`` are those of
        ``git push -o``. ``progress`` gets a line for it now and then, and ``say`` what ``Config.pre_receive`` prints.
        ``key`` is recorded for ``pushed_with``. A push without commands ``stores`` an object of its pack, which then lasts
        as if a ref to it had just been deleted (K3).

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

    async def look(self, name: RepositoryName, consistency: ReadConsistency, *, client: str = "") -> Register:
        """What this node has applied, for an answer that shows only that the repository exists. Peers are asked only if it does
        not exist on this node and ``consistency`` needs certainty.

        Raises:
            RepositoryAbsent, Busy.
            ReadUnavailable: at once, if a read of this consistency would certainly be refused.
        """
        ...

    def expect_fetch(self, register: Register) -> None:
        """A client has been shown these refs. Their files are written while it works out what to ask for."""
        ...

    def upload_pack(self, register: Register, wanted: Wanted, *, client: str = "") -> AsyncIterator[bytes | Stored | Waiting]:
        """git's answer, as fast as it is read; closing the iterator ends it. The first piece is ``bytes``. At most
        ``Config.fetches_max`` run at once; a fetch that waits for its turn gets a ``Waiting`` every few seconds.

        Raises, while it is read:
            FetchBroke: git failed half-way.
            RepositoryAbsent, Busy, StorageError: before the first byte.
        """
        ...

    async def replicas(self, name: RepositoryName) -> Sequence[ReplicaView]: ...

    async def history(self, name: RepositoryName, since: int, limit: int, *, earlier: bool = False) -> Sequence[HistoryEntry]:
        """``earlier``: also of deleted repositories that had this name. Only admins of the cluster may see that."""
        ...

    async def repositories(self, after: str, limit: int, wanted: Callable[[RepoId], bool] = bool) -> Sequence[Register]:
        """In the order of their present names, without refs. Version 0: none of its voters answers. Repositories that are not
        ``wanted`` may be skipped."""
        ...

    async def where(self, name: RepositoryName) -> tuple[Location, Sequence[NodeId], Sequence[NodeId]]:
        """The voters in force, those that placement wants, and the read replicas. Raises ``ReadRefused``."""
        ...

    async def transaction(self, txn: TxnId, *, by: Credential, earlier: bool = False) -> TransactionRecord | None:
        """From this node, or from any peer that knows it; a settled record wins over an unknown one. ``earlier`` as in
        ``history``. Not hidden: the deletion itself, and what was never written. Only for its sender and for
        readers of its repository, by the rights that this node has now. A hidden record takes the steps of none."""
        ...

    async def outcome_at(self, txn: TxnId, base: Base, *, by: Credential) -> TransactionRecord | None:
        """For a client that got ``unknown`` with this base: the outcome and the position, also if no node has a record.
        Without a majority it may stay unknown. ``None``: ``by`` may not read that repository, or the id is another one's.
        An id of another repository that is hidden from ``by`` counts as one that nobody has used.

        Raises:
            AccessRefused: this node does not know the rights.
            VersionNotReached, Busy, NotAMember.
        """
        ...

    async def size_bytes(self, name: RepositoryName) -> int: ...
