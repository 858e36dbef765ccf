"""How a node that has, or may have, lost its journal becomes a member again (R4). The transitions
are in ``rejoin_states.py``.

Before this machine is created, a rejoin flag is written to disk. While the flag is set, the node
has no ``Voter`` and no ``Coordinator``, so it cannot promise or vote. The recovered records
therefore cover every promise and vote that the node made.

The contract with its host (``node/cluster/membership/rejoin.py``, or a simulated node):

    events     Begin            once; after that, a Tick whenever a Wake is due
               Answered         a verified Enrolment or AcceptorPage of a member; late and duplicate
                                ones do no harm
               Kept             the number in Keep is durable, and ``attempt`` is a random name for
                                this attempt
               Restored         the result of a Restore: ``problem`` is empty if the record is
                                durable on this node
               Cleared          the result of a Clear
    effects    Ask              one question to one member; the answer is Answered, or never comes
               Keep             make the number durable (``ports.Epochs.keep_attempt``), and choose
                                ``attempt``
               Restore          catch up to ``committed``, stage the accepted change's objects,
                                write ``RejoinOp``. Restores may run in any order and be repeated.
                                Nothing is ever lowered, and no vote is sent
               Clear            clear the flag and take the incarnation, in one write
               Wake, Note       as for the other machines

After a crash at any point, the flag is still set, and the host creates a new machine from the
stored value of ``tried``. If the disk is wiped, even that number is lost, but the members remember
it.

A member is asked for records only if it stored this attempt's incarnation *before* it answered. A
member's answer is ignored if another queried member knows a newer incarnation (``incarnations.py``)
or epoch (``epochs.py``) for it. A newer epoch means that the answering member's disk was rolled
back, and that the member has not noticed yet.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from node.protocol.consensus.acceptor import Accepted
from node.protocol.effects import Note, Wake
from node.protocol.events import Tick
from node.protocol.messages import AcceptorPage, AcceptorRecords, Enrol, Enrolment, HeldRecord
from node.protocol.model.ids import NO_BALLOT, Ballot, NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import outdated
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged, older
from node.protocol.recovery.rejoin_states import TRANSITIONS, RejoinStep, RejoinTrigger

ANSWER_S = 3.0
"""How long a step waits for the next answer. The timeout restarts with each answer."""
RESEND_S = 0.5
PAUSE_S = 0.2
PAUSE_S_MAX = 5.0
"""The pause between attempts doubles up to this limit.
Jitter keeps two processes of one node from retrying in lockstep."""
RECORDS_PAGE = 64
RESTORES_MAX = 4
"""The maximum number of repositories that are restored concurrently."""
TRIES_MAX = 8
"""How many times one repository is tried before the whole attempt starts over."""


@dataclass(frozen=True, slots=True)
class Begin:
    """Starts the rejoin. The rejoin flag must already be on disk."""


@dataclass(frozen=True, slots=True)
class Answered:
    sender: NodeId
    message: Enrolment | AcceptorPage


@dataclass(frozen=True, slots=True)
class Kept:
    """The result of a ``Keep``. ``problem`` says why the journal write failed, if it did."""

    incarnation: int
    epoch: str
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Restored:
    repository: RepoId
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Cleared:
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Ask:
    to: NodeId
    message: Enrol | AcceptorRecords


@dataclass(frozen=True, slots=True)
class Keep:
    incarnation: int


@dataclass(frozen=True, slots=True)
class Restore:
    """Restore one repository from the members' acceptor records."""

    repository: RepoId
    voters: VoterSet
    promised: Ballot
    """The highest promised ballot."""
    accepted: Accepted | None
    """The accepted record with the highest ballot."""
    committed: Position
    """The highest committed position."""
    holders: tuple[NodeId, ...]
    """The nodes to download from, in order: those at ``committed``, those with the ``accepted``
    record, and all others."""


@dataclass(frozen=True, slots=True)
class Clear:
    incarnation: int
    incarnations: Incarnations
    """The other nodes' incarnations, as the sources report them.
    This node may have stored them before it lost its data."""
    by_repository: bool = False
    """If set, no repository is restored yet.
    The host must block each one until it is restored (``rejoin_repository.py``)."""


RejoinEvent = Begin | Answered | Kept | Restored | Cleared | Tick
RejoinEffect = Ask | Keep | Restore | Clear | Wake | Note


class Rejoin:
    """The state machine for rejoining.
    ``spread``, in [0, 1), adds jitter so that cloned nodes do not retry in lockstep."""

    def __init__(
        self,
        me: NodeId,
        members: VoterSet,
        *,
        incarnation: int = FIRST,
        tried: int = 0,
        spread: float = 0.0,
        sources: frozenset[NodeId] | None = None,
    ) -> None:
        """``incarnation`` is the journal's current incarnation. ``tried`` is the highest
        incarnation ever requested. ``sources`` comes from ``--accept-loss``. It names the members
        to restore from, which need not be a majority."""
        self.me = me
        self.step = RejoinStep.WAITING
        self.incarnation = 0
        """The incarnation that this attempt requests."""
        self._members = members
        self._others = members.others(me)
        self._highest = max(incarnation, tried)
        self._spread = spread
        self._sources = sources
        self._epoch = ""
        self._wanted: frozenset[NodeId] = frozenset()
        """Voters whose answers are needed to reach a majority for some repository.
        The next attempt waits for them."""
        self._answered: set[NodeId] = set()
        """The members that answered (ASKING) or stored the incarnation (ENROLLING).
        Only the latter are asked for records."""
        self._pages: dict[NodeId, AcceptorPage] = {}
        self._held: dict[NodeId, dict[RepoId, HeldRecord]] = {}
        self._cursor: dict[NodeId, str] = {}
        """For each member that has more pages to send, the last repository received so far."""
        self._to_restore: list[Restore] = []
        self._restoring: dict[RepoId, Restore] = {}
        self._tries: dict[RepoId, int] = {}
        self._learned = 0
        self._attempts = 0
        self._ended = ""
        """How the last attempt ended, for display."""
        self._until = 0.0
        self._resend_at = 0.0
        self._out: list[RejoinEffect] = []

    def handle(self, event: RejoinEvent, now: float) -> list[RejoinEffect]:
        """Handle one event and return the effects, in order."""
        self._out = []
        match event:
            case Begin() if self.step is RejoinStep.WAITING:
                self._start_attempt(now)
            case Answered(sender, message) if sender in self._others:
                self._on_answer(sender, message, now)
            case Kept() if self.step is RejoinStep.KEEPING:
                if event.incarnation == self.incarnation:
                    self._on_kept(event, now)
            case Restored() if self.step is RejoinStep.LEARNING:
                self._on_restored(event, now)
            case Cleared(problem) if self.step is RejoinStep.CLEARING:
                if problem:
                    self._again(problem, now)
                else:
                    self._move(RejoinTrigger.CLEARED)
            case _:
                pass
        self._on_time(now)
        self._wake(now)
        out = self._out
        self._out = []
        return out

    @property
    def waits_for(self) -> str:
        """A description of what the current step is waiting for."""
        match self.step:
            case RejoinStep.ASKING | RejoinStep.ENROLLING:
                silent = [node for node in self._others if node not in self._answered]
                if self._sources is not None:
                    return f"{', '.join(sorted(self._sources)) or 'nobody'}, as an operator decided"
                return (
                    f"{self._members.majority} other members, "
                    f"{len(self._answered)} have answered; "
                    f"no answer from {', '.join(silent) or 'nobody'}"
                )
            case RejoinStep.LISTING:
                return f"the records of {', '.join(sorted(self._cursor))}"
            case RejoinStep.LEARNING:
                left = len(self._to_restore) + len(self._restoring)
                return f"{left} of {left + self._learned} repositories"
            case RejoinStep.DONE:
                return ""
            case RejoinStep.WAITING if self._ended:
                return f"its next attempt; the last one failed: {self._ended}"
            case _:
                return f"the next step ({self.step.value})"

    def __repr__(self) -> str:
        return (
            f"<Rejoin {self.me} {self.step.name} incarnation {self.incarnation} attempt "
            f"{self._attempts}>"
        )

    # ------------------------------------------------------------ 1: a new incarnation

    def _start_attempt(self, now: float) -> None:
        self._attempts += 1
        self._move(RejoinTrigger.RESUME)
        self._answered = set()
        self._restart_timers(now)
        self._out += (Ask(node, Enrol(0, "")) for node in self._others)
        self._go_on(now)

    def _on_answer(self, sender: NodeId, message: Enrolment | AcceptorPage, now: float) -> None:
        if isinstance(message, AcceptorPage):
            if self.step is RejoinStep.LISTING and sender in self._cursor:
                self._on_page(sender, message, now)
            return
        self._highest = max(self._highest, message.newest)
        granted = message.granted and message.newest == self.incarnation
        if self.step is RejoinStep.ASKING or (self.step is RejoinStep.ENROLLING and granted):
            self._answered.add(sender)
            self._go_on(now)
        elif self.step is RejoinStep.ENROLLING and message.newest > self.incarnation:
            # Another process of this node enrolled the newer incarnation, or this node did so
            # before its disk was wiped.
            self._again(f"{sender} knows incarnation {message.newest} already", now)

    def _enough(self) -> bool:
        """Whether a majority of the members, not counting this node, has answered.
        With ``sources``, all peers must answer."""
        if self._sources is not None:
            return self._answered >= set(self._others)
        return len(self._answered) >= self._members.majority and self._answered >= self._wanted

    def _go_on(self, now: float, *, late: bool = False) -> None:
        """Move to the next step if enough members have answered.
        After the deadline, the members in ``sources`` suffice."""
        chosen = late and self._sources is not None and self._answered >= self._sources
        if not (self._enough() or chosen):
            return
        if self.step is RejoinStep.ASKING:
            self._move(RejoinTrigger.KNOWN)
            self._highest += 1
            self.incarnation = self._highest
            self._out.append(Keep(self.incarnation))
        else:
            self._move(RejoinTrigger.GRANTED)
            self._list(now)

    def _on_kept(self, kept: Kept, now: float) -> None:
        if kept.problem:
            self._again(kept.problem, now)
            return
        self._move(RejoinTrigger.KEPT)
        self._epoch = kept.epoch
        self._answered = set()
        self._restart_timers(now)
        self._out += (Ask(node, Enrol(self.incarnation, self._epoch)) for node in self._others)
        self._go_on(now)

    # ------------------------------------------------------------ 2: listing the members' records

    def _list(self, now: float) -> None:
        sources = self._answered if self._sources is None else self._answered & self._sources
        self._pages = {}
        self._held = {node: {} for node in sorted(sources)}
        self._cursor = dict.fromkeys(sorted(sources), "")
        self._restart_timers(now)
        self._out += (self._page_after(node) for node in self._cursor)
        self._listed(now)

    def _page_after(self, node: NodeId) -> Ask:
        return Ask(node, AcceptorRecords(self.incarnation, self._epoch, self._cursor[node]))

    def _on_page(self, sender: NodeId, page: AcceptorPage, now: float) -> None:
        if not page.granted:
            self._again(f"{sender} does not know this attempt", now)
            return
        after = self._cursor[sender]
        if page.records and page.records[0].repository <= after:
            return  # a repeated page
        self._pages[sender] = page
        self._held[sender].update((record.repository, record) for record in page.records)
        self._restart_timers(now)
        if page.more and page.records:
            self._cursor[sender] = page.records[-1].repository
            self._out.append(self._page_after(sender))
        else:
            del self._cursor[sender]
            self._listed(now)

    def _listed(self, now: float) -> None:
        if self._cursor:
            return
        stale = self._stale()
        if stale:
            self._again(f"{', '.join(sorted(stale))} answered in an older incarnation", now)
            return
        behind = self._behind() if self._sources is None else ()
        if behind:
            names = ", ".join(sorted(behind))
            self._again(f"{names} answered from an older epoch than another member has seen", now)
            return

        restores = []
        if not self._by_repository:
            restores = [self._gathered(repository) for repository in self._repositories()]
        missing = self._uncovered(restores)
        if missing:
            self._wanted = missing
            names = ", ".join(sorted(missing))
            self._again(f"a majority of some repository's voters needs {names} too", now)
            return

        self._move(RejoinTrigger.LISTED)
        self._to_restore = restores
        self._restoring = {}
        self._tries = {}
        self._learned = 0
        self._restore_more()

    def _stale(self) -> frozenset[NodeId]:
        return superseded_sources(self._pages)

    def _behind(self) -> frozenset[NodeId]:
        return rolled_back_sources(self._pages)

    @property
    def _by_repository(self) -> bool:
        return any(page.by_repository for page in self._pages.values())

    def _repositories(self) -> list[RepoId]:
        return sorted({repository for records in self._held.values() for repository in records})

    def _gathered(self, repository: RepoId) -> Restore:
        held = {
            node: records[repository]
            for node, records in self._held.items()
            if repository in records
        }
        return combined(repository, held)

    def _uncovered(self, restores: Iterable[Restore]) -> frozenset[NodeId]:
        """Find the repositories for which no majority has sent records.
        Return their voters that have not answered."""
        if self._sources is not None:
            return frozenset()
        sources = set(self._held)
        needed: set[NodeId] = set()
        for restore in restores:
            voters = restore.voters
            answered = sources.intersection(voters.nodes)
            if self.me in voters.nodes and len(answered) < voters.majority:
                needed.update(voters.nodes)
        return frozenset(needed.intersection(self._others) - sources)

    # ------------------------------------------------------------ 3, 4: restoring the repositories

    def _restore_more(self) -> None:
        while self._to_restore and len(self._restoring) < RESTORES_MAX:
            restore = self._to_restore.pop(0)
            self._restoring[restore.repository] = restore
            self._out.append(restore)
        if not (self._to_restore or self._restoring):
            self._move(RejoinTrigger.LEARNED)
            known = merged(*(page.incarnations for page in self._pages.values()))
            others = tuple((node, number) for node, number in known if node != self.me)
            self._out.append(Clear(self.incarnation, others, self._by_repository))

    def _on_restored(self, restored: Restored, now: float) -> None:
        restore = self._restoring.pop(restored.repository, None)
        if restore is None:
            return
        if restored.problem:
            self._note(f"{restored.repository}: {restored.problem}")
            tries = self._tries.get(restored.repository, 0) + 1
            self._tries[restored.repository] = tries
            if tries >= TRIES_MAX:
                self._again(f"{restored.repository}: {restored.problem}", now)
                return
            self._to_restore.append(restore)
        else:
            self._learned += 1
        self._restore_more()

    # ------------------------------------------------------------ time

    def _on_time(self, now: float) -> None:
        if self.step is RejoinStep.WAITING and self._attempts and now >= self._until:
            self._start_attempt(now)
        if self.step in (RejoinStep.ASKING, RejoinStep.ENROLLING) and now >= self._until:
            self._go_on(now, late=True)
        if self.step not in (RejoinStep.ASKING, RejoinStep.ENROLLING, RejoinStep.LISTING):
            return
        if now >= self._until:
            self._again(f"still {self.step.value}: {self.waits_for}", now)
        elif now >= self._resend_at:
            self._resend_at = now + RESEND_S
            self._out += self._questions()

    def _questions(self) -> list[RejoinEffect]:
        """Return the current step's requests for the members that have not answered."""
        if self.step is RejoinStep.LISTING:
            return [self._page_after(node) for node in self._cursor]
        if self.step is RejoinStep.ASKING:
            message = Enrol(0, "")
        else:
            message = Enrol(self.incarnation, self._epoch)
        return [Ask(node, message) for node in self._others if node not in self._answered]

    def _restart_timers(self, now: float) -> None:
        self._until = now + ANSWER_S
        self._resend_at = now + RESEND_S

    def _again(self, reason: str, now: float) -> None:
        """Abandon this attempt.
        After a pause, the next one starts at step 1 with a higher incarnation."""
        self._note(reason)
        self._ended = reason
        self._move(RejoinTrigger.AGAIN)
        longest_s = min(PAUSE_S * 2 ** min(self._attempts, 10), PAUSE_S_MAX)
        draw = (self._spread + self._attempts * 0.618) % 1.0
        self._until = now + longest_s * (0.5 + draw / 2)

    def _wake(self, now: float) -> None:
        if self.step is RejoinStep.WAITING and self._attempts:
            self._out.append(Wake(self._until))
        elif self.step in (RejoinStep.ASKING, RejoinStep.ENROLLING, RejoinStep.LISTING):
            self._out.append(Wake(max(now, min(self._until, self._resend_at))))

    def _move(self, trigger: RejoinTrigger) -> None:
        """Make a transition. Nothing else writes ``step``."""
        self.step = TRANSITIONS[self.step][trigger]

    def _note(self, reason: str) -> None:
        self._out.append(Note(reason))


def combined(repository: RepoId, held: Mapping[NodeId, HeldRecord]) -> Restore:
    """Combine the sources' records of one repository.

    A set-aside replica may report a wrong committed position, which must not keep this node from
    rejoining. History therefore comes only from the other replicas. No decided change is missed,
    because at least one source voted for it. That source reports the change (or a later one) as
    accepted, even if its replica is set aside. An accepted change is ignored if no source can
    provide the history up to its base (``RejoinOp``).
    """
    giving = {node: record for node, record in held.items() if not record.set_aside} or held
    committed = max(
        (record.committed for record in giving.values()), key=lambda position: position.version
    )
    accepted = max(
        (record.accepted for record in held.values() if record.accepted is not None),
        key=lambda record: record.ballot,
        default=None,
    )
    promised = max((record.promised for record in held.values()), default=NO_BALLOT)
    # A register lists its voters only after the repository is created. Until then, each node
    # reports its own member list.
    voters = max(giving.values(), key=lambda record: record.committed.version).voters
    first = [node for node, record in giving.items() if record.committed == committed]
    second = [node for node, record in held.items() if record.accepted == accepted]
    holders = tuple(dict.fromkeys((*first, *second, *held)))
    return Restore(repository, voters, promised, accepted, committed, holders)


def superseded_sources(pages: Mapping[NodeId, AcceptorPage]) -> frozenset[NodeId]:
    """Return the sources whose incarnation is outdated, according to another source."""
    table = merged(*(page.incarnations for page in pages.values()))
    return older(((node, page.incarnation) for node, page in pages.items()), table)


def rolled_back_sources(pages: Mapping[NodeId, AcceptorPage]) -> frozenset[NodeId]:
    """Return the sources whose disks were rolled back, judging by the epochs that others saw."""
    answered = {node: page.epoch for node, page in pages.items() if page.epoch is not None}
    return outdated(answered, (each for page in pages.values() for each in page.seen))
