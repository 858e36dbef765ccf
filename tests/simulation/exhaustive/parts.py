"""Tables of all distinct node states ("parts") and messages, and a cache of the results of each
event on each part.

The result of an event at a node depends on that node's part alone. So the real machines run once
for each (part, event), not once for each state of the cluster. Parts and messages are identified by
numbers, in the order in which they were first seen. That order depends only on the bound.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.snapshot import Snapshot
from tests.simulation.exhaustive import actions
from tests.simulation.exhaustive.bounds import Bound
from tests.simulation.exhaustive.copying import Keys
from tests.simulation.exhaustive.local import Local, Step
from tests.simulation.exhaustive.timers import pending, pending_at
from tests.simulation.exhaustive.views import View, view_of
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.values import REPOSITORY, creation, founding_certificate


@dataclass(slots=True)
class Transition:
    """An event that affects only one node. Its results are cached here."""

    action: actions.Action
    cost: actions.Cost | None
    results: tuple[actions.Result, ...] | None = None


class Parts:
    """Numbers the node states and messages of one search, and caches the results of events."""

    def __init__(self, bound: Bound) -> None:
        self.bound = bound
        self.names = tuple(NodeId(f"node-{n}") for n in range(1, bound.voters + 1))
        self.voters = VoterSet.of(self.names[: bound.first or None])
        self.locals: list[Local] = []
        self.up: list[bool] = []
        self.under_way: list[bool] = []
        """For each part, whether a write or staging is still running."""
        self.wants: list[bool] = []
        """For each part, whether the node is catching up and can accept the next page."""
        self.restoring: list[bool] = []
        """For each node state, whether the node is rejoining and is ready to adopt its peers'
        records."""
        self.view_of: list[int] = []
        self.views: list[View] = []
        self.packets: list[actions.Packet] = []
        self.receiver: list[int] = []
        self.sender: list[int] = []
        self.steps = 0
        """How often a real machine was run."""
        self._keys = Keys()
        self._number = {name: n for n, name in enumerate(self.names)}
        self._local_of: dict[object, int] = {}
        self._view_number: dict[View, int] = {}
        self._transitions_of: list[list[Transition] | None] = []
        self._restores: dict[tuple[int, int], Transition] = {}
        self._learning: dict[tuple[int, int, bool], Transition] = {}
        self._skipping: dict[tuple[int, int], Transition] = {}
        self._answers: dict[tuple[int, actions.Action], Transition] = {}
        self._pages: dict[tuple[int, int], Transition | None] = {}
        self._packet_of: dict[actions.Packet, int] = {}
        self._deliveries: dict[tuple[int, int], tuple[actions.Result, ...]] = {}
        self._beyond: dict[tuple[int, actions.Action], tuple[actions.Result, ...]] = {}
        self._timed = {n - 1 for n in bound.settlers} or set(range(bound.voters))
        self._wipers = {n - 1 for n in bound.wipers}
        self._crashers = {n - 1 for n in bound.crashers} if bound.budget.crashes else set()

    def first(self) -> list[int]:
        """Returns each node's state after its first start.
        The repository exists, unless the search creates it."""
        change = creation(self.voters)
        certificate = founding_certificate(change, self.voters)
        record, _ = CommitOp(REPOSITORY, change).on(AcceptorRecord())
        register = Register(REPOSITORY, self.voters).applied(change)
        row = []
        for n, name in enumerate(self.names, 1):
            local = Local(name, record, register, (HistoryEntry(change, certificate, 0),))
            if not self.bound.created:
                local.emptied()
            local.members = self.names
            local.inputs = tuple(TxnId(txn) for at, txn in self.bound.pushes if at == n)
            step = Step.on(local, prompt=self.bound.prompt)
            step.execute(actions.Start())
            row.append(self._keep(step.local))
        return row

    def _keep(self, local: Local) -> int:
        key = local.key(self._keys)
        number = self._local_of.get(key)
        if number is not None:
            return number
        self._local_of[key] = number = len(self.locals)
        self.locals.append(local)
        self.up.append(local.up)
        self.under_way.append(bool(local.awaited or local.staging))
        self.wants.append(
            local.up and local.catch_to > local.register.position.version and not local.learning
        )
        view = view_of(local)
        seen = self._view_number.setdefault(view, len(self.views))
        if seen == len(self.views):
            self.views.append(view)
        self.view_of.append(seen)
        self.restoring.append(bool(local.restoring))
        self._transitions_of.append(None)
        return number

    def _keep_packet(self, packet: actions.Packet) -> int:
        number = self._packet_of.get(packet)
        if number is None:
            self._packet_of[packet] = number = len(self.packets)
            self.packets.append(packet)
            self.receiver.append(self._number[packet.to])
            self.sender.append(self._number[packet.sender])
        return number

    # ------------------------------------------------------------ results

    def deliver(self, local: int, packet: int) -> tuple[actions.Result, ...]:
        found = self._deliveries.get((local, packet))
        if found is None:
            ignores = self.locals[local].ignores(self.packets[packet])
            found = () if ignores else self._step(local, self.packets[packet], None)
            self._deliveries[local, packet] = found
        return found

    def results(self, local: int, transition: Transition) -> tuple[actions.Result, ...]:
        if transition.results is None:
            transition.results = self._step(local, transition.action, transition.cost)
        return transition.results

    def beyond(self, local: int, action: actions.Action) -> tuple[actions.Result, ...]:
        """Returns the results of an event, even if the bound excludes that event."""
        found = self._beyond.get((local, action))
        if found is None:
            found = self._beyond[local, action] = self._step(local, action, None)
        return found

    def _step(
        self, number: int, action: actions.Action, cost: actions.Cost | None
    ) -> tuple[actions.Result, ...]:
        """Applies an event to a node state, and returns the possible results.
        In the first result the node does not crash."""
        self.steps += 1
        local = self.locals[number]
        step = Step.on(local, prompt=self.bound.prompt)
        try:
            step.execute(action)
        except Exception as error:
            text = str(error) if isinstance(error, Broken) else f"a machine failed: {error!r}"
            return (actions.Result(number, (), (), (), broken=f"{local.me}: {text}"),)
        costs = (*step.costs, cost) if cost else tuple(step.costs)
        found = {self._result(step.local, [*step.facts, *step.out], "", costs): None}
        if self._number[local.me] in self._crashers:
            found |= {self._result(*cut, (*costs, actions.Cost.CRASH)): None for cut in step.cuts()}
        return tuple(found)

    def _result(
        self,
        local: Local,
        out: Sequence[actions.Packet | actions.Fact],
        cut: str,
        costs: tuple[actions.Cost, ...],
    ) -> actions.Result:
        packets = [self._keep_packet(one) for one in out if isinstance(one, actions.Packet)]
        facts = tuple(one for one in out if not isinstance(one, actions.Packet))
        return actions.Result(self._keep(local), tuple(packets), facts, costs, cut)

    # ------------------------------------------------------------ events

    def transitions(self, number: int) -> list[Transition]:
        """Returns the events that involve only this node."""
        found = self._transitions_of[number]
        if found is None:
            found = self._transitions_of[number] = list(self._find_transitions(self.locals[number]))
        return found

    def _find_transitions(self, local: Local) -> Iterator[Transition]:
        n = self._number[local.me]
        budget = self.bound.budget
        if not local.up:
            if self.bound.restarts:
                yield Transition(actions.Start(), None)
            return
        if local.awaited:
            yield Transition(actions.WriteDone(), None)
            if budget.refusals:
                yield Transition(actions.WriteDone(refused=True), actions.Cost.REFUSAL)
        if local.staging:
            yield Transition(actions.Staged(), None)
            if budget.refusals:
                yield Transition(
                    actions.Staged("nobody in reach has the objects"), actions.Cost.REFUSAL
                )
        inputs = local.inputs
        # Submit requests in order, and only to voters, because a non-voter refuses them at once.
        if self.bound.first:
            inputs = inputs[:1] if local.voter and not local.voter.abstains else ()
        for txn in inputs if not local.rejoining else ():
            if txn == "lookup" and local.record.accepted is None:
                continue  # before the first proposal, a lookup would merely cause an extra claim
            # Other searches cover pushes to a node not in doubt.
            if not txn.endswith("s") or local.voter.record.in_doubt:
                yield Transition(actions.Submit(txn), None)
        if n in self._timed and budget.timers:
            yield from (
                Transition(timer, actions.Cost.TIMER)
                for timer in self.timers(local)
                if timer.name not in self.bound.unsettled
            )
        if n in self._wipers:
            yield Transition(actions.Wipe(self.bound.first > 0), actions.Cost.WIPE)
        if n in self._crashers:
            yield from (
                Transition(actions.Crash(durable), actions.Cost.CRASH)
                for durable in range(len(local.writes) + 1)
            )

    @staticmethod
    def timers(local: Local) -> list[actions.Timer]:
        if local.rejoin is not None:
            return list(pending_at(local.rejoin))
        if local.unrestored:
            return [actions.Timer("rejoin ask again")]
        assert local.voter is not None
        assert local.coordinator is not None
        return list(pending(local.voter, local.coordinator))

    def learns(self, number: int, row: Iterable[int], *, gossip: bool) -> Iterator[Transition]:
        """Yields one catch-up event for each peer that is up and ahead of this node (R2)."""
        local = self.locals[number]
        wants = self.wants[number]
        if not local.up or local.rejoining or not (wants or gossip) or local.learning:
            return
        here = local.register.position.version
        for other in dict.fromkeys(row):
            peer = self.locals[other]
            if (
                other != number
                and peer.up
                and not peer.rejoining
                and peer.register.position.version > here
            ):
                if wants:
                    yield self._learn(number, other, gossip=False)
                if gossip:
                    yield self._learn(number, other, gossip=True)

    def skips(self, number: int, row: Iterable[int]) -> Iterator[Transition]:
        """Yields a snapshot installation for each running peer that is at least two versions ahead
        of this node (K9)."""
        local = self.locals[number]
        here = local.register.position.version
        for other in row:
            peer = self.locals[other]
            there = peer.register.position
            if (
                there.version < here + 2
                or not (local.up and peer.up)
                or local.rejoining
                or peer.rejoining
                or local.learning
            ):
                continue
            transition = self._skipping.get((number, other))
            if transition is None:
                *skipped, last = peer.history[here : there.version]
                skip = actions.Skip(Snapshot(peer.register, last).page(0), there, tuple(skipped))
                transition = self._skipping[number, other] = Transition(skip, actions.Cost.SNAPSHOT)
            yield transition

    def restores(self, number: int, row: Iterable[int]) -> Iterator[Transition]:
        """Yields a restore event for each running peer that can supply the history this node needs
        (R4.3)."""
        local = self.locals[number]
        if not local.restoring:
            return
        wanted = local.restoring[0].committed.version
        here = local.register.position.version
        for other in dict.fromkeys(row):
            peer = self.locals[other]
            if (
                other == number
                or not peer.up
                or peer.rejoining
                or peer.register.position.version < wanted
            ):
                continue
            transition = self._restores.get((number, other))
            if transition is None:
                entries = peer.history[here : peer.register.position.version]
                transition = self._restores[number, other] = Transition(
                    actions.Restored(entries, peer.register.deleted_at_version), None
                )
            yield transition

    def confirmations(self, number: int, row: Sequence[int]) -> Iterator[Transition]:
        """Yields the direct HTTP replies: peers' acceptor records (P14), and confirmations that new
        voters are ready (P3)."""
        local = self.locals[number]
        if local.up and local.unrestored and not local.restoring:
            yield from filter(None, (self._page(number, other) for other in row))
        readiness = local.coordinator and local.coordinator._readiness
        if readiness and not readiness.ready:
            ready = self._having(readiness.voters, readiness.base.version, row)
            if len(ready) >= readiness.voters.majority:
                confirm = actions.Confirm(ready[: readiness.voters.majority], readiness.base)
                yield self._answers.setdefault((number, confirm), Transition(confirm, None))

    def leaves(self, number: int, row: Sequence[int]) -> Iterator[Transition]:
        """Yields the event that drops a replaced voter's copy, whenever that is allowed (P13)."""
        local = self.locals[number]
        voters = local.register.voters
        version = local.register.position.version
        if (
            local.voter
            and voters.number
            and local.me not in voters.nodes
            and self._having(voters, version, row) == voters.nodes
        ):
            yield self._answers.setdefault(
                (number, actions.Leave()), Transition(actions.Leave(), actions.Cost.LEAVE)
            )

    def _having(self, voters: VoterSet, version: int, row: Sequence[int]) -> tuple[NodeId, ...]:
        peers = (self.locals[other] for other in row)
        return tuple(
            peer.me
            for peer in peers
            if peer.me in voters.nodes and peer.voter and len(peer.history) >= version
        )

    def _page(self, number: int, other: int) -> Transition | None:
        if (number, other) not in self._pages:
            local = self.locals[number]
            peer = self.locals[other]
            transition = None
            if peer.up and (local.me, local.incarnation) in peer.incarnations:
                page = actions.Page(peer.me, peer.page())
                transition = (
                    None
                    if page in local.pages
                    else self._answers.setdefault((number, page), Transition(page, None))
                )
            self._pages[number, other] = transition
        return self._pages[number, other]

    def _learn(self, number: int, other: int, *, gossip: bool) -> Transition:
        transition = self._learning.get((number, other, gossip))
        if transition is None:
            here = self.locals[number].register.position.version
            register = self.locals[other].register
            entries = self.locals[other].history[here : register.position.version]
            learn = actions.Learn(
                entries, register.deleted_at_version, register.position if gossip else None
            )
            transition = self._learning[number, other, gossip] = Transition(
                learn, actions.Cost.GOSSIP if gossip else None
            )
        return transition
