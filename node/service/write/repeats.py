"""Answers a repeated push as its first copy was answered (D1–D5).

If a reused connection dies before the answer, curl sends git's POST again, and it may reach another node. The repeat has the
same bytes as the first copy, and git adds nothing that identifies a push. So each push stores a digest of its credential and
commands as its idempotency key, and every node finds the first copy in history. Neither the connection nor the headers can
show that a POST is the first copy, because a proxy may share its connections and need not announce itself.

A deliberate later push can have the same digest, but only if the refs were moved back and then advertised to the client again.
The voters therefore remember their advertisements (``replica/advertisements.py``).

A copy that is still in transit when its repeat is refused cannot be found. It meets the same checks when it arrives.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from node.access.rules import Credential
from node.catalog.repositories import Listing, Resolved, has_other_end, requested_name
from node.ports.errors import Busy, NodeError, ReadUnavailable, RepositoryAbsent, StorageError, TransportError
from node.ports.journal import Journal
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.features import Feature
from node.protocol.levels import HIGHEST
from node.protocol.messages import HistoryEntry, PushQuery, PushReport
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, RepoId, TxnId, digest_of
from node.protocol.model.names import RepositoryName
from node.protocol.model.refs import Draft
from node.protocol.model.register import Register
from node.replica.advertisements import UNCONFIRMED
from node.replica.host import ReplicaHost
from node.replica.parts import ClusterView, Environment
from node.replica.replicas import Replicas
from node.service.read.reads import Consistency, Reads
from node.service.write.command import Arrival, Command, select

KEY_PREFIX = "push "
"""The prefix of a push's idempotency key. Clients' keys never contain a space."""
DIGEST_DIGITS = 24
QUERY_TIMEOUT_S = 1.0
"""How long to wait for the report of a voter that answers no heartbeats."""
PAUSE_S, PAUSE_MAX_S = 0.1, 1.0
"""The pause between two searches while an earlier copy may still commit. It grows with the time waited."""
SEARCHED_MAX = 4096
"""How many of the latest versions are searched for an earlier copy."""
PAGE = 128
NEW_NAME_MS = 600_000
"""For this long after a repository has received its name, an earlier copy may have reached the name's previous holder."""

REFUSED_BEFORE = "it was refused when this push first arrived; push again to see the reason"

AsCommitted = Callable[[RepositoryName, HistoryEntry, TxnId], Awaitable[Outcome]]


def digest_of_client(by: Credential) -> str:
    """Identifies a credential in the same way on every node."""
    login = by.login and (by.login.issuer, by.login.subject, sorted(by.login.claims))
    return digest_of(json.dumps((by.sha256, by.operator, by.key, login)))[:DIGEST_DIGITS]


def key_of(client: str, commands: Iterable[Command], words: Iterable[bytes]) -> str:
    """Returns a push's idempotency key. ``words`` are the client's capabilities and push options."""
    lines = (f"{command.old} {command.new} {command.ref}" for command in commands)
    return KEY_PREFIX + digest_of(client, *lines, *(word.hex() for word in words))[:DIGEST_DIGITS]


@dataclass(slots=True)
class _Search:
    """What history says about the pushes with one key."""

    found: tuple[HistoryEntry, Request] | None = None
    """The latest such push."""
    moved_back_at: int = 0
    """The first version after that push at which all its refs had their old values again, or 0. If the push is too old to be
    found, this is the first version that was searched."""
    same_voters: bool = True
    """Whether the voters have stayed the same since that push."""


class Repeats:
    """Recognizes the repeats among the pushes that one node receives."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
        as_committed: AsCommitted,
    ) -> None:
        self._config, self._clock, self._journal = env.config, env.clock, journal
        self._peers, self._catalog = cluster.peers, cluster.catalog
        self._replicas = replicas
        self._reads = reads
        self._as_committed = as_committed

    def advertised(self, register: Register, by: Credential, *, confirmed: bool) -> None:
        """Notes that the client is shown these refs for a push. ``confirmed`` means that they came from a linearizable read."""
        if (replica := self._replicas.peek(register.repository)) is not None:
            client, listing = digest_of_client(by), self._catalog.get(register.repository)
            replica.advertisements.note(client, register.position.version if confirmed else UNCONFIRMED)
            if listing and (listing.last or listing.follows):
                replica.advertisements.note(_under_this_name(client, listing), register.position.version)

    async def once(self, arrival: Arrival, push: Callable[[], Awaitable[Outcome]]) -> Outcome:
        """Calls ``push``, unless an earlier copy of the request was committed. Raises what ``push`` raises, if it is certain
        that no copy was committed."""
        try:
            replica = await self._replicas.get(arrival.name.key)
            if earlier := await self._before(arrival, replica):
                return earlier
            if await self._may_be_for_previous_holder(arrival, replica):
                return _unknown("the name has just passed to this repository, and the push may be meant for another one")
            with replica.receiving(arrival.key):
                outcome = await push()
        except NodeError as error:
            if earlier := await self._instead_of(arrival, error):
                return earlier
            raise
        if outcome.kind is OutcomeKind.COMMITTED:
            return await self._with_earlier_refs(arrival, outcome) if outcome.rejections else outcome
        if outcome.kind is OutcomeKind.UNKNOWN:
            advice = "an earlier copy of this push may commit even if this transaction is aborted, so fetch to see the refs"
            return replace(outcome, reason=f"{outcome.reason}; {advice}") if arrival.from_git else outcome
        return await self._instead_of(arrival, outcome) or outcome

    async def committed(self, arrival: Arrival) -> Outcome | None:
        """Returns the outcome of an earlier copy that is known to be committed."""
        with suppress(NodeError):
            earlier = await self._earlier(arrival, await self._read(arrival))
            return earlier if earlier and earlier.kind is OutcomeKind.COMMITTED else None
        return None

    async def _before(self, arrival: Arrival, replica: ReplicaHost) -> Outcome | None:
        """Searches this node's history before the push runs. For a new push, that needs no peer and no write to the disk."""
        if not await self._journal.find_key(replica.repository, arrival.key, flush=_has_new_value(arrival, replica.register)):
            return None
        with suppress(ReadUnavailable):  # run the push: if it is a repeat, it is either applied again or examined again
            return await self._earlier(arrival, await self._read(arrival))
        return None

    async def _may_be_for_previous_holder(self, arrival: Arrival, replica: ReplicaHost) -> bool:
        """Whether the repository has just received the requested name, and no voter has shown it to the client since (D5)."""
        listing = self._catalog.get(replica.repository)
        if not (listing and arrival.from_git and self._may_query) or requested_name(arrival.name).key != listing.key:
            return False
        if listing.last:
            is_new = not self._clock.bounds().passed(listing.last.at_ms + NEW_NAME_MS)
        else:
            is_new = bool(listing.follows) and not replica.register.refs
        if not is_new or replica.advertisements.shown_to(client := _under_this_name(arrival.client, listing)):
            return False
        return not any(report and report.advertised for report in await self._reports(replace(arrival, client=client)))

    async def _instead_of(self, arrival: Arrival, failure: Outcome | NodeError) -> Outcome | None:
        """Returns the outcome to report instead of ``failure``, or ``None`` if the failure is true of every copy (D4)."""
        # An earlier copy need not have met such a failure, which belongs to one node or one moment.
        transient = isinstance(failure, Busy | StorageError | ReadUnavailable) or (
            isinstance(failure, Outcome) and failure.kind is OutcomeKind.ABORTED
        )
        if transient and not arrival.from_git:
            return None
        with suppress(NodeError, TimeoutError):
            async with asyncio.timeout(self._config.timing.limit_s):
                began_at = pending_at = self._clock.now()
                while True:
                    # Ask before reading, so that the read sees a copy that has ended in between.
                    reports = await self._reports(arrival)
                    register = await self._read(arrival)
                    if earlier := await self._earlier(arrival, register):
                        return earlier
                    now = self._clock.now()
                    if any(report and report.pending for report in reports):
                        pending_at = now
                    elif all(reports) or not _premature(arrival, failure, register):
                        break
                    elif now - pending_at >= self._config.read_timeout_s:
                        raise TimeoutError  # only a silent voter can have the copy
                    await asyncio.sleep(min(max(PAUSE_S, (now - began_at) / 8), PAUSE_MAX_S))
            # A copy may wait on a voter that has given no report. To commit, it must pass the rules and have the right old
            # values, so a refusal for either stands. Otherwise one stopped node would make every refusal unknown.
            may_be_unseen = transient and not all(reports)
            if not (may_be_unseen or _may_be_elsewhere(arrival, reports, register)):
                return None
        if not arrival.from_git:
            return None
        if isinstance(failure, NodeError):
            return _unknown(str(failure))
        reason = failure.reason or next((reason for _, reason in failure.rejections), "it was refused")
        return replace(_unknown(reason), txn=failure.txn)  # the log and the trace still name this copy's transaction

    async def _with_earlier_refs(self, arrival: Arrival, outcome: Outcome) -> Outcome:
        """Removes the rejections of refs that an earlier copy has written. The two copies passed different checks."""
        with suppress(NodeError):
            search = await self._search(await self._read(arrival), arrival.key, without=outcome.txn)
            if search.found and not search.moved_back_at:
                written = {update.ref for update in search.found[1].updates}
                return replace(outcome, rejections=tuple(each for each in outcome.rejections if each[0] not in written))
        return outcome

    async def _read(self, arrival: Arrival) -> Register:
        """Reads the repository by its ID, because it may have been renamed or moved to the trash since the first copy.
        A deleted repository reads as empty. It keeps its history, which can still be searched for that copy."""
        key = arrival.name.key
        try:
            return await self._reads.read(RepositoryName.parse(key), Consistency.LINEARIZABLE)
        except RepositoryAbsent as absent:
            if not (absent.position and absent.position.version):
                raise
            return Register(key, (await self._replicas.get(key)).voters, absent.position)

    async def _earlier(self, arrival: Arrival, register: Register) -> Outcome | None:
        """Returns the outcome for a repeat of a push that was committed up to ``register``, and ``None`` for any other push.
        ``register`` must come from a linearizable read: a lagging copy may not show that the refs were moved back (D2).

        Raises:
            ReadUnavailable: this node cannot tell. Running the push does no harm, but its refusal would prove nothing.
        """
        search = await self._search(register, arrival.key)
        if search.moved_back_at:
            if not arrival.from_git:
                return None
            if search.found and not register.exists:
                return _unknown("an identical push was committed, and the repository was deleted")
            reports = await self._reports(arrival)
            shown = max(report.advertised if report else 0 for report in reports)
            if shown >= search.moved_back_at:
                return None
            if search.found is None or not self._may_query:
                raise ReadUnavailable("an identical push was committed before")
            version = search.found[0].change.position.version
            remembered = all(report and report.forgotten_to < version for report in reports)
            if not (remembered and search.same_voters) or has_other_end(arrival.name):
                return _unknown(f"an identical push was committed as version {version}, and its refs were moved back")
            if not shown:
                return None  # this client pushes without reading the refs, so its silence proves nothing
        if search.found is None:
            return None
        entry, request = search.found
        if has_other_end(arrival.name):  # the other end may have moved the refs back, and advertised them for a new push
            return _unknown(f"an identical push was committed as version {entry.change.position.version}")
        outcome = await self._as_committed(arrival.name, entry, request.txn)
        reasons, written = dict(outcome.rejections), {update.ref for update in request.updates}
        refused = (RefName(command.ref) for command in arrival.commands if command.ref not in written)
        return replace(outcome, rejections=tuple((ref, reasons.get(ref, REFUSED_BEFORE)) for ref in refused))

    async def _search(self, register: Register, key: str, without: str = "") -> _Search:
        """Searches history for the pushes with this key. Raises ``ReadUnavailable`` if some of the versions are missing."""
        repository, newest = register.repository, register.position.version
        since = max(newest - SEARCHED_MAX, 0)
        if (skipped := await self._journal.skipped(repository)) and skipped[-1] > since:
            raise ReadUnavailable("this node is still downloading the repository's history")
        first = await self._journal.find_key(repository, key)  # only now, because the download may just have ended
        if first is None:
            return _Search()
        search = _Search(moved_back_at=since if first.change.base.version < since else 0)
        since = max(since, first.change.base.version)
        old: dict[RefName, Oid] = {}
        moved: set[RefName] = set()
        while since < newest:
            for entry in await self._page(repository, since):
                change, since = entry.change, entry.change.position.version
                search.same_voters &= change.kind is not ChangeKind.HANDOVER
                for request in change.requests:
                    if request.key == key and request.txn != without:
                        search, old = _Search((entry, request)), {update.ref: update.old for update in request.updates}
                    for update in (update for update in request.updates if update.ref in old):
                        (moved.discard if update.new == old[update.ref] else moved.add)(update.ref)
                if search.found and not search.moved_back_at and (change.kind is ChangeKind.DELETE or moved.isdisjoint(old)):
                    search.moved_back_at = since
        return search

    async def _page(self, repository: RepoId, since: int) -> Sequence[HistoryEntry]:
        if entries := await self._journal.history(repository, since, PAGE):
            return entries
        raise ReadUnavailable(f"this node's journal does not have version {since + 1} yet")

    @property
    def _may_query(self) -> bool:
        return self._journal.levels.current.allows(Feature.PUSH_QUERIES)

    async def _reports(self, arrival: Arrival) -> list[PushReport | None]:
        """Returns this node's report and one for each other voter, which is ``None`` if that voter has given none."""
        replica = await self._replicas.get(arrival.name.key)
        query = PushQuery(replica.repository, arrival.key, arrival.client)
        others = await asyncio.gather(*(self._report_of(peer, query) for peer in replica.peers))
        return [replica.report(query), *others]

    async def _report_of(self, peer: NodeId, query: PushQuery) -> PushReport | None:
        if self._may_query and peer not in self._peers.silent:
            with suppress(TransportError):
                async with self._peers.while_alive(peer, QUERY_TIMEOUT_S, limit_s := self._config.timing.limit_s):
                    return await self._peers.request(peer, query, timeout_s=limit_s)
        return None


def _under_this_name(client: str, listing: Listing) -> str:
    """Returns the key for the advertisements to this client since the repository's latest change of name."""
    return f"{client} {listing.last.version if listing.last else 0}"


def _value(register: Register, ref: str) -> Oid:
    found = register.refs.get(RefName(ref))
    return found.oid if found else ZERO_OID


def _premature(arrival: Arrival, failure: Outcome | NodeError, register: Register) -> bool:
    """Whether a coordinator has rejected the push for a change that is not committed, and may be an earlier copy (C1)."""
    if not (isinstance(failure, Outcome) and failure.kind is OutcomeKind.REJECTED and failure.voters and failure.rejections):
        return False
    draft = Draft(register.refs, register.head)
    updates, _ = select(arrival.commands, HIGHEST, client=True)
    for update in sorted(updates, key=lambda update: not update.deletes):
        if draft.refuses(update):
            return False
        draft.apply(update)
    return bool(updates)


def _has_new_value(arrival: Arrival, register: Register) -> bool:
    return any(_value(register, command.ref) == command.new for command in arrival.commands)


def _may_be_elsewhere(arrival: Arrival, reports: Sequence[PushReport | None], register: Register) -> bool:
    """Whether an earlier copy may have reached another repository, which alone knows its key. That is the other end of an
    outpost, or the previous holder of the name."""
    name = arrival.name
    if not isinstance(name, Resolved):
        return False
    if has_other_end(name) and (not register.exists or _has_new_value(arrival, register)):
        return True
    return name.key != name.asked.key and all(report and not report.advertised for report in reports)


def _unknown(reason: str) -> Outcome:
    said = f"git may have sent this push twice; this copy wrote nothing ({reason}), but an earlier copy may take effect"
    return Outcome(OutcomeKind.UNKNOWN, TxnId(""), reason=f"{said}; fetch, or push again", sent=False)
