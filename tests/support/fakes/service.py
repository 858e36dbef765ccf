"""An in-memory ``Service`` for REST tests. It has real registers and changes, but no peers and no
disk, and the test chooses the quorum's outcome. Tests of smart HTTP use a real node
(``git_node.py``).

Like a real node, it handles idempotency keys, absent repositories and chained positions.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from msgspec.structs import asdict

from node.cluster.membership.upgrade import MemberLevels, UpgradeState
from node.cluster.peers.heartbeats import PeerState
from node.common.ports.errors import ReadUnavailable, RepositoryAbsent, VersionNotReached
from node.common.ports.journal import TransactionRecord
from node.config import Config, Member
from node.protocol.consensus.outcome import Base, Outcome, OutcomeKind, VoterReport
from node.protocol.levels import FINAL
from node.protocol.messages import HistoryEntry
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import Ballot, NodeId, Position, RefName, RepoId, TxnId, digest_of
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.queries import Location
from node.records.access.credentials.last_use import LastUse
from node.records.access.credentials.tokens import Token, sha256_of
from node.records.access.edit import TokenExists, edited
from node.records.access.log import RecordChange
from node.records.access.offboarding.effects import Effect
from node.records.access.records import check_name, encode, tag_of, tokens_of
from node.records.access.rules import Credential, Right, Ruling
from node.records.catalog.node_edits import NodeChangeRefused
from node.service.cluster.nodes import ClusterReport
from node.service.cluster.status import NodeState
from node.service.offboarding.offboarding import EffectPage
from node.service.pulls import report
from node.service.quorum_loss.reports import RecoveryRefused, Stored, StoredPage
from node.service.read.inspector import ReplicaView
from node.service.read.reads import Consistency
from node.service.records.access_edits import Edited, NewToken, TokenRequest
from node.service.records.access_log import AccessLogPage
from node.service.repositories.fork import Forked
from node.service.repositories.owner_renames import RenameProgress
from node.service.sweeps import Garbage
from node.service.write.quotas import QuotaUsage
from tests.support.fakes.hooks import FakeHooks
from tests.support.fakes.mirrors import FakeMirrors
from tests.support.values.access import FakeAccess

ME = NodeId("node-1")
SECOND = NodeId("node-2")
THIRD = NodeId("node-3")
VOTERS = VoterSet.of((ME, SECOND, THIRD))
NOW_MS = 1_795_000_000_000


def make_config(tmp_path: Path, **settings: Any) -> Config:
    """Returns a configuration with three members. ``settings`` override the defaults."""
    members = tuple(
        Member(id=node, url=f"http://127.0.0.1:{3001 + n}", public_keys=("key",))
        for n, node in enumerate(VOTERS.nodes)
    )
    settings = {"public_url": "http://a", **settings}  # tests send "Host: a"
    return Config(
        **{
            "access": "open",
            "node_id": ME,
            "members": members,
            "data_dir": tmp_path,
            "private_key": tmp_path / "key",
            **settings,
        }
    )


class FakeRecovery:
    async def stranded(self, after="", *, voter=None):
        return StoredPage((), None)

    async def stored(self, repository):
        return Stored(repository, repository, "live", repository, (), (), (), True, (), None, 0)

    async def recover(self, actor, name, *, accept_loss, by_id=False):
        raise RecoveryRefused("a majority of its voters answers")


class FakeNodes:
    """A fake node service that has no node list and refuses every change."""

    def report(self) -> ClusterReport:
        return ClusterReport(0, None, (), (), 0, settled=True)

    async def survey(self) -> ClusterReport:
        return self.report()

    async def _refuse(self, *_: object) -> None:
        raise NodeChangeRefused("the members are fixed")

    def check_region(self, region):
        pass

    add = invite = invite_replacement = join = update = remove = set_placement = _refuse


class FakeUpgrades:
    """A cluster that is already at the highest level."""

    async def survey(self) -> UpgradeState:
        return UpgradeState(
            FINAL, tuple(MemberLevels(node, "1.2.3", FINAL) for node in VOTERS.nodes)
        )

    async def finalize(self, level: int) -> UpgradeState:
        return await self.survey()


class FakeOutposts:
    """Replaces ``OutpostService`` for a cluster without outposts."""

    def of(self, *_):
        return []

    async def configure(self, *_, **__):
        return None

    page = of
    remove = configure


class FakeBackups:
    """A cluster without a backup schedule."""

    def reports(self):
        return []

    async def refresh(self, *_):
        pass

    remove = request_run = refresh


class FakeReviewReport:
    async def page(self, asked, cursor):
        return report.Page([], None)


class FakeOwners:
    async def rename(self, old, new, *, by, reuse_name=False):
        return RenameProgress(renamed=True, finished=True)

    async def unfinished(self, after, limit):
        return [], None

    def issuers_of(self, group):
        return []


class FakeSearch:
    local = SimpleNamespace(follower=SimpleNamespace(report=lambda: None))

    async def find(self, by, asked):
        return {
            "files": [],
            "next": None,
            "skipped": {"binary": 0, "too_large": 0, "lfs": 0},
            "uncovered": [],
            "uncovered_count": 0,
            "has_partial_counts": False,
        }


class FakeOffboarding:
    async def page(self, *_):
        return EffectPage(
            "user", [Effect("stops", "token", "bob", "laptop", "the token laptop")], None
        )

    settle = page

    async def revoke_in_trash(self, by, maker, after):
        return [], None

    async def leftovers(self, by, after):
        return {}, None

    async def require_level_locks_nobody_out(self, level):
        pass


@dataclass
class FakeService:
    """The fake service, which also stands in for most sub-services. ``fate`` sets the outcome of
    subsequent writes, and ``reads_fail`` simulates a lost majority."""

    fate: OutcomeKind = OutcomeKind.COMMITTED
    reads_fail: bool = False
    node: NodeState | None = None
    error: Exception | None = None
    """If set, every call raises this exception."""
    calls: list[str] = field(default_factory=list)
    clients: set[str] = field(default_factory=set)
    """The clients that have sent a read request."""
    registers: dict[RepoId, Register] = field(default_factory=dict)
    entries: dict[RepoId, list[HistoryEntry]] = field(default_factory=dict)
    records: dict[TxnId, TransactionRecord] = field(default_factory=dict)
    outcomes_at: dict[tuple[TxnId, Base], TransactionRecord] = field(default_factory=dict)
    access_changes: list[RecordChange] = field(default_factory=list)
    access: FakeAccess = field(default_factory=lambda: FakeAccess())
    nodes: FakeNodes = field(default_factory=FakeNodes)
    recovery: FakeRecovery = field(default_factory=FakeRecovery)
    upgrade: FakeUpgrades = field(default_factory=FakeUpgrades)
    quotas: FakeQuotas = field(default_factory=lambda: FakeQuotas())
    hooks: FakeHooks = field(default_factory=FakeHooks)
    mirrors: FakeMirrors = field(default_factory=FakeMirrors)
    outposts: FakeOutposts = field(default_factory=FakeOutposts)
    _numbers: count[int] = field(default_factory=lambda: count(1))

    status = reads = directory = inspector = writes = pushes = outcomes = property(
        lambda self: self
    )
    names = forks = edits = access_log = repeats = status
    former_count = 0

    last_uses = sweeps = published = status
    backups = FakeBackups()
    owners = FakeOwners()
    search = FakeSearch()
    pulls = SimpleNamespace(report=FakeReviewReport(), queue=SimpleNamespace(unreported=list))
    offboarding = FakeOffboarding()

    async def of(self, credentials, client):
        return dict.fromkeys(credentials, LastUse())

    async def exists(self, name):
        return name.key in self.registers

    def peek(self, name):
        return self.registers.get(name.key)

    async def committed(self, arrival):
        return None

    def advertised(self, register, by):
        pass

    async def unadvertised_refs(self, register, by, prefixes):
        return set()

    async def withheld_refs(self, register, by):
        return set()

    async def trash(self, by, after, limit, owner=""):
        return []

    async def rename(self, *_, **__):
        return None

    undelete = purge = set_trash_days = rename

    def on_probe_passed(self) -> None:
        pass

    def state(self) -> NodeState:
        peers = tuple(
            PeerState(node, f"http://127.0.0.1:300{node[-1]}", "alive", last_seen_s=0.1)
            for node in (SECOND, THIRD)
        )
        return self.node or NodeState(
            ME, "test", 1, 2, VOTERS.nodes, peers, "direct", True, "no broker", True, True
        )

    async def edit(self, by: Credential, patch: Mapping[str, object]) -> Outcome | None:
        self._called("edit access")
        changed = edited(self.access.state, patch)
        if changed and self.fate is OutcomeKind.COMMITTED:
            self.access = FakeAccess(
                self.access.state.updated(
                    {tag_of(name): record and encode(record) for name, record in changed.items()}
                ),
                open_=self.access.open,
            )
        return (
            self._outcome(self.fate, "quorum not reached (1/2): node-2 no answer")
            if changed
            else None
        )

    async def apply(self, by: Credential, patch: Mapping[str, object], **_: object) -> Edited:
        return Edited(await self.edit(by, patch))

    async def page(
        self,
        since: int,
        limit: int,
        consistency: Consistency,
        at_least: int = 0,
        period=None,
        client="",
    ) -> AccessLogPage:
        self._called(f"access log {consistency.value}")
        found = [each for each in self.access_changes if each.version > since]
        shown = [each for each in found if each.version <= since + limit]
        return AccessLogPage(shown, since + limit if len(shown) < len(found) else None)

    async def former_page(self, number, since, limit, period, *, client) -> AccessLogPage:
        self._called("former access log")
        return AccessLogPage([], None)

    async def create_token(self, by: Credential, wish: TokenRequest, elsewhere=None) -> NewToken:
        token = Token(sha256_of(wish.name), wish.may or "write")
        old = tokens_of(self.access.state.records.get(check_name(wish.holder)))
        if wish.name in old and not wish.rotate:
            raise TokenExists(f"{wish.holder} has a token {wish.name} already")
        outcome = await self.edit(by, {wish.holder: {"tokens": {wish.name: asdict(token)}}})
        return NewToken(
            "gqt_secret", f"{wish.holder}/{wish.name}", token, outcome or self._outcome(self.fate)
        )

    async def create(
        self,
        name: RepositoryName,
        *,
        by: Credential,
        head: RefName | None,
        key: str | None,
        home: str = "",
        object_format: ObjectFormat | None = None,
        reuse_name: bool = False,
    ) -> Outcome:
        register = self._register(name.key)
        if register.exists:
            again = self._original(name.key, key)
            if again:
                return again
            return self._outcome(OutcomeKind.REJECTED, f"{register.name} exists")
        return self._write(
            register, ChangeKind.CREATE, actor="anonymous", head=head, key=key, name=str(name)
        )

    async def fork(
        self,
        source: RepositoryName,
        name: RepositoryName,
        *,
        by: Credential,
        key: str | None,
        reuse_name: bool = False,
    ) -> Forked:
        parent = await self.read(source, Consistency.LINEARIZABLE)
        return Forked(await self.create(name, by=by, head=parent.head, key=key), parent)

    async def delete(
        self, name: RepositoryName, *, by: Credential, key: str | None, permanent: bool = False
    ) -> Outcome:
        register = self._register(name.key)
        if not register.exists:
            again = self._original(name.key, key)
            if again:
                return again
            return self._outcome(OutcomeKind.REJECTED, "repository does not exist")
        return self._write(register, ChangeKind.DELETE, actor="anonymous", head=None, key=key)

    async def set_head(self, name: RepositoryName, head: RefName, *, by: Credential) -> Outcome:
        register = self._register(name.key)
        if head not in register.refs:
            return self._outcome(
                OutcomeKind.REJECTED, f"{head} is not a branch here: push it first"
            )
        return self._write(register, ChangeKind.UPDATE, actor="anonymous", head=head, key=None)

    def obstacle(self, register):
        return ""

    async def garbage(self, register, *, now, commits=()):
        return Garbage(register.position.version, 0, [], [], [])

    def refuses_keeping(self):
        return ""

    async def removed_commits(self, register):
        return ()

    async def dropped_count(self, register):
        return 0

    async def start(
        self, name: RepositoryName, *, by: Credential, now: bool, orphans: bool, commits=()
    ) -> Outcome:
        register = await self.read(name, Consistency.LINEARIZABLE)
        keeps_from = register.position.version if now else register.deleted_at_version + 1
        return self._write(
            register, ChangeKind.MARK, actor="anonymous", head=None, key=None, keeps_from=keeps_from
        )

    async def push(self, request, by):
        return self._outcome(OutcomeKind.REJECTED, "missing necessary objects")

    def update(self, name: str, updates: Sequence[RefUpdate]) -> Outcome:
        """Records a committed push, to set up a test."""
        register = self._register(RepositoryName.parse(name).key)
        return self._write(
            register,
            ChangeKind.UPDATE,
            actor="anonymous",
            head=None,
            key=None,
            updates=tuple(updates),
        )

    async def read(
        self, name: RepositoryName, consistency: Consistency, at_least: int = 0, *, client: str = ""
    ) -> Register:
        self._called(f"read {name} {consistency.value}")
        self.clients.add(client)
        register = self._register(name.key)
        if self.reads_fail and consistency is Consistency.LINEARIZABLE:
            raise ReadUnavailable("no majority answered within 2 s", register.position)
        if register.position.version < at_least:
            raise VersionNotReached(
                f"this node does not have version {at_least} yet", register.position
            )
        if not register.exists:
            raise RepositoryAbsent(str(name), register.position)
        return register

    async def require_exists(
        self, name: RepositoryName, consistency: Consistency, *, client: str = ""
    ) -> Register:
        return await self.read(name, consistency, client=client)

    async def replicas(self, name: RepositoryName) -> Sequence[ReplicaView]:
        position = self._register(name.key).position
        return [
            ReplicaView(ME, "current", position, position.version),
            ReplicaView(SECOND, "lagging", position, 0),
            ReplicaView(THIRD, "offline", None),
        ]

    async def history(
        self,
        name: RepositoryName,
        since: int,
        limit: int,
        *,
        earlier: bool = False,
        local: bool = False,
    ) -> Sequence[HistoryEntry]:
        since = since if earlier else max(since, self._register(name.key).deleted_at_version)
        return self.entries.get(name.key, [])[since : since + limit]

    async def where(self, name):
        of = await self.read(name, Consistency.LINEARIZABLE)
        return (
            Location(of.repository, of.voters, of.position, True, of.name, of.head, 0),
            of.voters.nodes,
            (),
        )

    async def reach(self, access, who):
        return None

    async def repositories(
        self, after: str, limit: int, wanted=bool, reach=None, prefix=""
    ) -> Sequence[Register]:
        self._called("repositories")
        found = sorted(
            key for key, register in self.registers.items() if register.exists and key > after
        )
        return [self.registers[key] for key in found[:limit]]

    async def transaction(
        self, txn: TxnId, *, by: Credential, earlier: bool = False, conclusive: bool = False
    ) -> TransactionRecord | None:
        self._called(f"transaction {txn}")
        record = self.records.get(txn)
        if record is not None:
            decision = await self.access.decide(by, Right.READ, record.repository)
            if decision.answer is not Ruling.ALLOWED and decision.who.name != record.actor:
                return None
        if earlier or record is None or record.position is None:
            return record
        return (
            record
            if record.position.version >= self._register(record.repository).deleted_at_version
            else None
        )

    def is_mistyped(self, txn: TxnId) -> bool:
        return False

    async def at(self, txn: TxnId, base: Base, *, by: Credential) -> TransactionRecord | None:
        self._called(f"outcome of {txn} at {base.repository} {base.version}")
        return self.outcomes_at.get((txn, base))

    async def size_bytes(self, name: RepositoryName) -> int:
        return 4096

    # ------------------------------------------------------------ internals

    def _called(self, what: str) -> None:
        self.calls.append(what)
        if self.error is not None:
            raise self.error

    def _register(self, key: RepoId) -> Register:
        return self.registers.get(key) or Register(key, VOTERS)

    def _write(
        self,
        register: Register,
        kind: ChangeKind,
        *,
        actor: str,
        head: RefName | None,
        key: str | None,
        name: str = "",
        updates: tuple[RefUpdate, ...] = (),
        keeps_from: int = 0,
    ) -> Outcome:
        self._called(f"{kind.value} {register.repository}")
        txn = TxnId(f"tx-{next(self._numbers)}")
        request = Request(
            txn,
            actor,
            ME,
            NOW_MS,
            updates,
            head,
            key=key,
            marked=register.marked,
            keeps_from=keeps_from,
        )
        voters = VOTERS if kind is ChangeKind.CREATE else None
        change = Change(register.repository, register.position, kind, (request,), name, voters)
        outcome = self._outcome(
            self.fate, "quorum not reached (1/2): node-2 no answer", txn=txn, change=change
        )
        self.records[txn] = TransactionRecord(
            txn,
            register.repository,
            kind.value,
            ME,
            actor,
            NOW_MS,
            outcome.kind,
            outcome.reason,
            outcome.position,
            "1.node-1.1",
            2,
            outcome.votes,
            (),
            {"prepare": 3.25},
            None,
            NOW_MS + 4,
        )
        if outcome.kind is OutcomeKind.COMMITTED:
            self.registers[register.repository] = register.applied(change)
            entry = HistoryEntry(change, _certificate(change), NOW_MS + 3)
            self.entries.setdefault(register.repository, []).append(entry)
        return outcome

    def _original(self, key: RepoId, idempotency_key: str | None) -> Outcome | None:
        for entry in self.entries.get(key, []):
            for request in entry.change.requests:
                if idempotency_key is not None and request.key == idempotency_key:
                    outcome = self._outcome(
                        OutcomeKind.COMMITTED, txn=request.txn, change=entry.change
                    )
                    return replace(outcome, votes=(), certificate=entry.certificate)
        return None

    def _outcome(
        self,
        kind: OutcomeKind,
        reason: str = "",
        *,
        txn: TxnId | None = None,
        change: Change | None = None,
    ) -> Outcome:
        committed = kind is OutcomeKind.COMMITTED
        votes = (
            VoterReport(ME, "yes"),
            VoterReport(SECOND, "yes" if committed else "no answer"),
            VoterReport(THIRD, "no", "full"),
        )
        return Outcome(
            kind,
            txn or TxnId(f"tx-{next(self._numbers)}"),
            quorum=2,
            voters=3,
            votes=votes if kind is not OutcomeKind.REJECTED else (),
            position=change.position if committed and change else None,
            change=change,
            reason="" if committed else reason,
        )


def _certificate(change: Change) -> Certificate:
    votes = tuple(SignedVote(node, 1, b"signature") for node in (ME, SECOND))
    return Certificate(
        change.repository, VOTERS.digest, 2, change.position, Ballot(1, ME, 1), votes, votes[0]
    )


def committed(
    txn: TxnId, version: int, rejections: tuple[tuple[RefName, str], ...] = ()
) -> Outcome:
    """Returns the outcome of a change committed on all three voters."""
    votes = tuple(VoterReport(node, "yes") for node in VOTERS.nodes)
    position = Position(version, digest_of(str(version)))
    return Outcome(OutcomeKind.COMMITTED, txn, 2, 3, votes, position, rejections=rejections)


class FakeQuotas:
    async def usage(self, name: str) -> QuotaUsage:
        return QuotaUsage(1000, None)
