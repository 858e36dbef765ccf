"""Creates, changes and deletes repositories for clients.
Each change goes to the coordinator, which decides the outcome."""

import asyncio
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial

from node.cluster.housekeeping.garbage_collection import obstacle_to_collection
from node.cluster.housekeeping.gc_roots import oldest_kept, with_root
from node.cluster.housekeeping.lfs_gc import dropping_orphans
from node.cluster.peers.majority import VotersChanged
from node.cluster.peers.outages import Retry
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.delegation import may_delegate
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.lookup import TransactionLookup
from node.cluster.replica.transactions.recorder import Transactions
from node.cluster.replica.transactions.times import Stopwatch
from node.common.batcher import Batcher
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import (
    Busy,
    HistorySkipped,
    NodeError,
    ReadRefused,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
)
from node.protocol.consensus.batch import Pending, form
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.consensus.proposal import refusal
from node.protocol.events import Submitted
from node.protocol.features import Feature
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import ChangeKind, RefUpdate, Request
from node.protocol.model.ids import RefName, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.unset import UNSET
from node.records.access.rules import AccessRefused, Creation, Credential, Right, Who, client_of
from node.records.catalog.repositories import folder_of
from node.service.access.authorizer import Access
from node.service.health.disk import Disk
from node.service.read.reads import Consistency, Reads
from node.service.routing import require_sole_copy
from node.service.write.queued import QueuedWrite
from node.service.write.repeats import Repeats
from node.service.write.request import Admit, WriteRequest, aborted, always, new_header
from node.service.write.unused_key import with_current_search

SUBMISSIONS_MAX = 3
"""How often a request is submitted if the repository is renamed, or a garbage collection begins,
each time that the request is queued."""
_UNCOUNTED = (Reason.LOCKS_CHANGED, Reason.SEARCH_OUTDATED)
"""Ordinary work causes these rejections, such as locking many files in a row. So only the time
limits how often they lead to a resubmission."""
LOAD_S = 0.1
"""How long a request for refs waits for the replica to be loaded, to prepare for the push."""
STALE_POLL_S = 1.0
"""How long to wait for silent peers to confirm that a large push is based on outdated refs."""

_UNSEARCHABLE = (
    "this node lacks the history that shows whether the idempotency key has just been used; "
    "try again"
)


class Writes:
    """Submits one node's writes."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        transactions: Transactions,
        replicas: Replicas,
        records: TransactionLookup,
        disk: Disk,
        read_repair: ReadRepair,
        reads: Reads,
        access: Access,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._transactions = transactions
        self._access = access
        self._replicas = replicas
        self._reads = reads
        self._records = records
        self._disk = disk
        self._read_repair = read_repair
        self._batcher = Batcher()
        self.repeats = Repeats(env, storage.journal, cluster, replicas, reads, self._as_committed)
        config = env.config
        self.limiter = ConcurrencyLimiter(
            "writes",
            at_once=config.writes_max,
            at_once_each=config.repository_writes_max,
            waiting=config.writes_waiting_max,
            wait_s=config.turn_wait_s,
            advances=reads.has_majority,
        )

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
        """Creates a listed repository, or returns REJECTED if it exists."""

        async def admit() -> Who:
            await self._access.require(by, Right.ADMIN, Creation(name.owner_id))
            return await self._access.require(by, Right.ADMIN, name.key)

        who = await admit()
        return await self._submit_without_refs(
            ChangeKind.CREATE,
            name,
            who.name,
            admit,
            key=key,
            head=head,
            parent=parent,
            object_format=object_format,
        )

    async def point_head(
        self,
        name: RepositoryName,
        head: RefName,
        actor: str,
        admit: Admit,
        seen: Register | None = None,
    ) -> Outcome:
        """Changes the default branch.
        Returns REJECTED if that branch does not exist, or has moved since ``seen``."""
        if seen is None:
            return await self._submit_without_refs(ChangeKind.UPDATE, name, actor, admit, head=head)

        tip = seen.refs[head].oid
        unmoved = (RefUpdate(head, tip, tip),)
        header = new_header(self._env, actor)
        request = Request(*header, unmoved, head=head, marked=seen.marked, dropped=seen.dropped)
        write = WriteRequest(
            ChangeKind.UPDATE, name, request, admit, atomic=True, after=seen.deleted_at_version
        )
        return await self.submit(write)

    async def start_gc(
        self, name: RepositoryName, *, by: Credential, now: bool, orphans: bool = False
    ) -> Outcome:
        """Submits the marker change that starts garbage collection on the nodes (K3). If ``now`` is
        true, the collection keeps only the objects that are reachable from the current refs. With
        ``orphans``, it also drops the large files that have no pointer (L5). May raise
        ``ReadRefused``."""
        admit = partial(self._access.require, by, Right.ADMIN, name.key)
        actor = (await admit()).name
        register = await self._reads.read(name, Consistency.LINEARIZABLE)
        txn = self._env.entropy.txn_id()
        obstacle = obstacle_to_collection(self._env.config, self._storage.store, register)
        if obstacle:
            return Outcome(OutcomeKind.REJECTED, txn, reason=obstacle, sent=False)

        try:
            peers = self._cluster.peers
            if now:
                keeps_from = register.position.version
                await peers.transport.renew_copies(empty=True)
            else:
                keeps_from = await oldest_kept(self._env, self._storage.journal, peers, register)
            request = Request(
                *new_header(self._env, actor, txn),
                marked=register.marked,
                keeps_from=keeps_from,
            )
            if orphans:
                request = dropping_orphans(request)
            write = WriteRequest(
                ChangeKind.MARK, name, request, admit, after=register.deleted_at_version
            )
            return await self.submit(write)
        except Busy, AccessRefused:
            raise
        except NodeError as error:
            return aborted(self._env, txn, error.sentence)

    async def create_internal(
        self,
        name: RepositoryName,
        actor: str,
        admit: Admit,
        object_format: ObjectFormat | None = None,
    ) -> Outcome:
        """Creates a repository for gitquorum's own use."""
        return await self._submit_without_refs(
            ChangeKind.CREATE, name, actor, admit, object_format=object_format
        )

    async def _submit_without_refs(
        self,
        kind: ChangeKind,
        name: RepositoryName,
        actor: str,
        admit: Admit,
        key: str | None = None,
        head: RefName | None = None,
        parent: str = "",
        object_format: ObjectFormat | None = None,
    ) -> Outcome:
        async def search_and_write() -> Outcome:
            searched_to = None
            if key is not None:
                searched_to = await self._version(name)
                await self.require_history(name, since=version_on_arrival)
                done = await self.done_before(kind, name, key)
                if done is not None:
                    return done

            request = Request(
                *new_header(self._env, actor),
                head=head,
                key=key,
                parent=parent,
                object_format=object_format or UNSET,
            )
            write = WriteRequest(kind, name, request, admit, searched_to=searched_to)
            outcome = await self.submit(write)
            if key is not None and outcome.kind is OutcomeKind.REJECTED:
                return await self.done_before(kind, name, key) or outcome
            return outcome

        try:
            self._replicas.check()
            version_on_arrival = 0 if key is None else await self._version(name)
            return await with_current_search(search_and_write)
        except Busy, AccessRefused:
            raise
        except NodeError as error:
            return aborted(self._env, self._env.entropy.txn_id(), error.sentence)

    async def catch_up(self, name: RepositoryName) -> None:
        """Brings this node's history up to date, if it is a voter. Raises ``ReadUnavailable``."""
        if (await self._replicas.get(name.key)).votes:
            before = await self._version(name)
            with suppress(RepositoryAbsent):
                await self._reads.read(name, Consistency.LINEARIZABLE)
            await self.require_history(name, since=before)

    async def require_history(self, name: RepositoryName, *, since: int) -> None:
        """Raises ``ReadUnavailable`` if a snapshot has skipped a version after ``since``.
        Another copy of a request may be in that version (D6)."""
        skipped = await self._storage.journal.skipped(name.key)
        if skipped and skipped[-1] > since:
            raise ReadUnavailable(_UNSEARCHABLE)

    async def require_whole_history(self, name: RepositoryName) -> None:
        """Raises ``ReadUnavailable`` unless this node is a voter, and has skipped no version."""
        if not (await self._replicas.get(name.key)).votes:
            raise ReadUnavailable(_UNSEARCHABLE)
        await self.require_history(name, since=0)

    async def _version(self, name: RepositoryName) -> int:
        return (await self._replicas.get(name.key)).register.position.version

    async def done_before(self, kind: ChangeKind, name: RepositoryName, key: str) -> Outcome | None:
        """If the ``Idempotency-Key`` was used before, returns the original outcome, even if another
        node decided it."""
        entry = await self._storage.journal.find_key(name.key, key)
        if entry is None:
            return None
        txn = next(request.txn for request in entry.change.requests if request.key == key)
        kind_before = entry.change.kind
        if kind_before is ChangeKind.LABEL:
            kind_before = ChangeKind.DELETE
        if kind is not kind_before:
            reason = "idempotency key was used for another request"
            return Outcome(OutcomeKind.REJECTED, txn, reason=reason, sent=False)
        return await self._as_committed(name, entry, txn)

    async def _as_committed(self, name: RepositoryName, entry: HistoryEntry, txn: TxnId) -> Outcome:
        """Rebuilds the outcome of a committed transaction from history and from its record."""
        certificate = entry.certificate
        record = await self._records.find(txn)
        votes = record.votes if record else ()
        voters = entry.change.voters or (await self._replicas.get(name.key)).voters
        quorum = certificate.quorum if certificate else self._cluster.nodes.quorum(name.key, voters)
        return Outcome(
            OutcomeKind.COMMITTED,
            txn,
            quorum,
            len(voters.nodes),
            votes,
            position=entry.change.position,
            change=entry.change,
            certificate=certificate,
            rejections=record.rejections if record else (),
            ref_codes=record.ref_codes if record else UNSET,
        )

    # ------------------------------------------------------------ shared with pushes

    async def pushed_with(self, name: RepositoryName, key: str, version: int) -> Outcome | None:
        """Returns the committed push with this idempotency key, searching up to the given version.
        Returns ``None`` if there is no such push. Raises ``HistorySkipped``."""
        journal = self._storage.journal
        written = await journal.history(name.key, version - 1, 1)
        skipped = await journal.skipped(name.key)
        done = await self.done_before(ChangeKind.UPDATE, name, key)
        if done is None and (skipped or not written):
            raise HistorySkipped(name.key, skipped.start if skipped else version)
        return done

    async def amend(self, txn: TxnId, outcome: Outcome) -> None:
        """Replaces the outcome in the record of a transaction that this node has submitted."""
        with suppress(StorageError):
            await self._transactions.end_again(txn, outcome)

    def check(self, name: RepositoryName) -> None:
        """Raises ``Busy`` if the queue of writes is full.
        It is called when a client lists refs before a push."""
        self.limiter.check(name.key)

    async def expect_push(self, name: RepositoryName) -> None:
        """Prepares for a push by a client that has the right to push and asks for the refs.
        Failures are left to the push."""
        if replica := await self._writable(name):
            replica.expect_push()

    async def expect_write(self, name: RepositoryName) -> None:
        """Like ``expect_push``, for a write for which git does not run."""
        if replica := await self._writable(name):
            replica.claim_early()

    async def take_first_round(self, repository: RepoId) -> None:
        """Spares the creation its claim. Only the request that has added this ID to the list may
        call this, and only once (C17). Failures are left to the creation."""
        if self._storage.journal.levels.current.allows(Feature.FIRST_ROUND):
            with suppress(NodeError):
                (await self._replicas.get(repository)).take_first_round()

    async def _writable(self, name: RepositoryName) -> ReplicaHost | None:
        """Returns the replica if it is loaded at once, and can take a write."""
        with suppress(NodeError, TimeoutError):
            async with asyncio.timeout(LOAD_S):
                replica = await self._replicas.get(name.key)
            is_voter = replica.register.exists and replica.votes
            if is_voter and not self._disk.refuses(name.key, ChangeKind.UPDATE):
                return replica
        return None

    async def missing_quorum(self, name: RepositoryName, *, confirmed: bool) -> str:
        """Returns why a push could not reach its quorum now, or an empty string. ``confirmed``
        means that a majority has just answered a read. Otherwise the voters are asked, because
        heartbeats take seconds to reveal a failure."""
        replica = await self._replicas.get(name.key)
        voters = replica.voters
        quorum = self._cluster.nodes.quorum(name.key, voters)
        if not replica.votes or (confirmed and quorum <= voters.majority):
            return ""

        retry = self._cluster.peers.outages.retry()
        while True:
            refusal = self._cluster.peers.missing_quorum(voters.nodes, quorum)
            if not (refusal or confirmed):
                refusal = await self._unanswered(name, replica)
            if not (refusal and await retry.wait(voters.nodes, quorum)):
                return refusal

    async def _unanswered(self, name: RepositoryName, replica: ReplicaHost) -> str:
        """Queries the voters, and returns a refusal unless a majority answers."""
        try:
            with suppress(VotersChanged):
                await self._cluster.majority.answers(replica.voters, replica.status())
        except ReadUnavailable as error:
            return await self.unreachable_quorum(name, error)
        return ""

    async def unreachable_quorum(self, name: RepositoryName, error: ReadUnavailable) -> str:
        """Returns the refusal of a push for which a read has found no majority."""
        voters = (await self._replicas.get(name.key)).voters
        quorum = self._cluster.nodes.quorum(name.key, voters)
        refusal = self._cluster.peers.missing_quorum(voters.nodes, quorum)
        return refusal or f"quorum not reachable: {error}; nothing was sent"

    async def submit(self, write: WriteRequest) -> Outcome:
        """Submits a write, and returns its outcome. A ``NodeError`` means that nothing was written.

        This is the only place that resubmits. It does so if the coordinator has rejected the
        request because its checks are outdated: by a new name or state of the repository (N5), a
        garbage collection (K3), a lock (L11) or a possible copy (D6). It also does so after
        withdrawing a request whose rights had to be confirmed again, and after a short outage (C8).
        All submissions share one time limit."""
        await require_sole_copy()
        began_at = self._env.clock.now()
        retry = self._cluster.peers.outages.retry()
        checks_left = SUBMISSIONS_MAX - 1
        outcome = await self._submit_once(write, began_at, first=True)
        while True:
            has_time = self._env.clock.now() < began_at + self._env.config.timing.limit_s
            following: WriteRequest | Outcome | None = None
            # If only this node's network is faulty, the client is better served by another node.
            if outcome.unanswered and has_time and not self._cluster.peers.network_is_faulty:
                following = await self._after_outage(write, outcome, retry)
            elif _rejection_in(outcome) in _UNCOUNTED:
                following = await self._checked_again(write, outcome) if has_time else None
            elif checks_left > 0:
                checks_left -= 1
                following = await self._checked_again(write, outcome)

            if isinstance(following, Outcome):
                return following
            if following is None:
                break
            write = following
            outcome = await self._submit_once(write, began_at, first=False)

        if not outcome.reason:
            return outcome
        return outcome.with_causes(self._cluster.peers.suspicion_causes())

    async def _checked_again(
        self, write: WriteRequest, outcome: Outcome
    ) -> WriteRequest | Outcome | None:
        """Renews the check that ``outcome`` calls outdated. Returns what to submit next, or the
        outcome of a failed revalidation, or ``None`` if no check is outdated."""
        rejection = _rejection_in(outcome)
        needs_admission = outcome.code in (Reason.RELABELED, Reason.RIGHTS_UNCONFIRMED)
        if needs_admission and write.admit is not always:
            write = await self._with_next_txn(write, outcome)
            await self._cluster.catalog.refresh()
            return write
        if rejection is Reason.SEARCH_OUTDATED and write.search:
            write.search.outdate()
            return await self._with_next_txn(write, outcome)
        revalidate = write.revalidate
        if rejection in (Reason.GC_BEGAN, Reason.LOCKS_CHANGED) and revalidate:
            write = await self._with_next_txn(write, outcome)
            revalidated = await revalidate(write.request.txn, rejection)
            if isinstance(revalidated, Outcome):
                return revalidated
            return replace(revalidated, tries=write.tries)
        return None

    async def _after_outage(
        self, write: WriteRequest, abort: Outcome, retry: Retry
    ) -> WriteRequest | None:
        """Waits for voters whose silence has aborted the write, and returns what to submit next.
        Meanwhile a lookup must not report the abort, because the write may yet commit."""
        repository = write.name.key
        replica = await self._replicas.get(repository)
        voters = replica.voters
        if not (replica.votes or replica.has_copy):
            voters = self._cluster.locator.likely_voters(repository)
        quorum = self._cluster.nodes.quorum(repository, voters)

        resubmission = await self._with_next_txn(write, abort)
        goes_on = False
        try:
            async with write.wait.interruptible("a quorum"):
                goes_on = await retry.wait(voters.nodes, quorum)
        finally:
            if write.keeps_txn and not goes_on:
                await self.amend(write.request.txn, abort)
        return resubmission if goes_on else None

    async def _with_next_txn(self, write: WriteRequest, rejection: Outcome) -> WriteRequest:
        """Gives a resubmission a new ID, unless a client may look up the present one. In that case
        the rejection is removed from the record. The request continues with its rejected attempt
        if that was certainly never proposed, and otherwise with the next (C6)."""
        txn = write.request.txn
        write = replace(write, watch=None)
        if not write.keeps_txn:
            request = replace(write.request, txn=self._env.entropy.txn_id())
            return replace(write, request=request)

        unknown = Outcome(OutcomeKind.UNKNOWN, txn, reason="it was to be checked again", sent=False)
        await self.amend(txn, unknown)
        attempt = int(rejection.txn.partition(".")[2] or 1)
        return replace(write, tries=attempt + 1 if rejection.unanswered else attempt)

    async def _submit_once(self, write: WriteRequest, began_at: float, *, first: bool) -> Outcome:
        """Waits for a write slot, checks the client's rights, which may have changed meanwhile, and
        asks the coordinator."""
        name = write.name
        txn = write.request.txn
        clock = self._env.clock
        if not write.watch:
            write = replace(write, watch=Stopwatch("queue", clock.now()))
        problem = await self._refusal(write)
        if problem:
            return problem

        outages = self._cluster.peers.outages
        replica = await self._replicas.get(name.key)
        voters = replica.voters.nodes
        quorum = self._cluster.nodes.quorum(name.key, replica.voters)
        if replica.votes and outages.lacks(voters, quorum):
            async with write.wait.interruptible("a quorum"):
                await outages.outlast(voters, quorum)
        if not self._access.known:
            # The confirmation may wait through an outage, and must not do so in a write slot.
            with write.wait.on("the confirmation of its rights"):
                await write.admit()

        async def leave_slot_in_outage() -> None:
            """A write that waits for missing voters must not delay other repositories."""
            await outages.until_lacking(voters, quorum)
            await slot.aclose()

        turn = self.limiter.turn(name.key, client_of(write.request.actor), clock.now() - began_at)
        async with AsyncExitStack() as slot:
            async with write.wait.interruptible("other writes on this node"):
                await slot.enter_async_context(turn)
            if write.search:
                with write.wait.on("the search for an earlier copy"):
                    searched_to = await write.search.searched_to()
                if searched_to is None:
                    return await self._superfluous(write)
                write = replace(write, searched_to=searched_to)
            batch = await self._batcher.join()
            try:
                with write.wait.on("the confirmation of its rights"):
                    list_version = await self._admit(write)
                replica = await self._replicas.get(name.key)
                submitted = self._submitted(write, list_version, began_at)
                # A resubmission may reuse the ID, so a late reply to an earlier delegation could be
                # taken for its own.
                if first and may_delegate(name.key, submitted):
                    submitted = replace(submitted, may_delegate=True)
                return await QueuedWrite(replica, write, leave_slot_in_outage).submit(submitted)
            except RepositoryAbsent:
                reason = Reason.REPOSITORY_ABSENT.sentence()
                return Outcome(OutcomeKind.REJECTED, txn, reason=reason, sent=False)
            finally:
                self._batcher.ended(batch)

    async def _superfluous(self, write: WriteRequest) -> Outcome:
        """Ends a push of which another copy may have been written."""
        txn = write.request.txn
        reason = "another copy of this push may have been committed"
        outcome = Outcome(OutcomeKind.REJECTED, txn, reason=reason, sent=False)
        if write.keeps_txn:
            await self.amend(txn, outcome)
        return outcome

    async def _refusal(self, write: WriteRequest) -> Outcome | None:
        """Returns the outcome of a write that this node cannot take now."""
        config = self._env.config
        repository = write.name.key
        txn = write.request.txn
        await self._read_repair.wait_in_service(repository)
        voters = (await self._replicas.get(repository)).voters
        if config.me not in voters.nodes and not self._cluster.nodes.from_list:
            reason = "this node is not a voter of this repository"
            return Outcome(OutcomeKind.ABORTED, txn, reason=reason, sent=False)
        problem = self._disk.refuses(repository, write.kind)
        if problem:
            return aborted(self._env, txn, problem)
        return None

    async def _admit(self, write: WriteRequest) -> int | None:
        """Confirms the name and the client's rights.
        Returns the version of the list of repositories that was used (N5)."""
        if write.admit is always:
            return write.list_version
        label = (await self._replicas.get(write.name.key)).register.labeled
        list_version = await self._cluster.catalog.confirm(write.name, label)
        await write.admit()
        return list_version

    def _submitted(
        self, write: WriteRequest, list_version: int | None, began_at: float
    ) -> Submitted:
        """Starts the deadline.
        A request that waits for a slot has none, because it has not been sent to any voter."""
        request = with_root(write.request, write.root)
        now = self._env.clock.now()
        timing = self._env.config.timing
        timed = Submitted.timed(write.kind, request, timing, now, waited_s=now - began_at)
        return replace(
            timed,
            atomic=write.atomic,
            name=folder_of(write.name) if write.kind is ChangeKind.CREATE else "",
            inline_bytes=write.inline_bytes,
            after=write.after,
            judged_head=write.judged_head,
            list_version=list_version,
            searched_to=write.searched_to,
            judged_locks=write.judged_locks,
            distinct_paths=write.distinct_paths,
            tries=write.tries,
        )

    async def reject_if_stale(self, write: WriteRequest) -> Outcome | None:
        """Returns a rejection if a large push conflicts with the committed state, and ``None``
        otherwise. A rejected pack is not copied to any node. This node may be behind, so a majority
        has to confirm the conflict."""
        name = write.name
        request = write.request
        # Outdated checks are no conflict, because ``submit`` repeats them.
        unchecked = replace(write, searched_to=None, judged_locks=None)
        pending = Pending.of(self._submitted(unchecked, None, self._env.clock.now()))
        replica = await self._replicas.get(name.key)
        if form(replica.register, [pending]).included:
            return None

        try:
            async with self._reads.unless_silent(name, STALE_POLL_S):
                with write.wait.on("the newest refs"):
                    register = await self._reads.read(name, Consistency.LINEARIZABLE)
        except ReadRefused, Busy, TimeoutError:
            return None
        batch = form(register, [pending])
        if batch.included:
            return None

        (_, reason), *_ = batch.rejected
        outcome = refusal(
            OutcomeKind.REJECTED, pending, reason, register.voters, self._env.config.write_quorum
        )
        self._transactions.begin(name.key, ChangeKind.UPDATE, request, write.watch)
        self._transactions.end(request.txn, outcome)
        return outcome


def _rejection_in(outcome: Outcome) -> Reason | None:
    return outcome.code if outcome.kind is OutcomeKind.REJECTED else None
