"""The state space: computes the successors of each state, and checks them against the invariants.

**A state** consists of every node's part (``parts.py``), the messages in flight, and the auxiliary
variables (``aux``): the history variables and the remaining budget (``history_variables.py``,
``bounds.py``). Each is identified by its number in a table, so a state is a short packed row of
numbers. Two states have the same bytes if and only if they are equal.

**Reductions.** Each is checked by running small bounds with and without it
(``test_reductions.py``):

1. *Losses and duplicates are not events* (``Bound.copies``). A sent message stays in flight, and
   may be delivered at any time, any number of times, or never. So all losses and duplicates are
   explored, and a state does not record which messages have arrived, except through their effect on
   the receivers. Progress without these messages is checked in every state in which no node has
   running work: if all messages were lost now, could every majority settle? (Without ``copies`` a
   message is delivered once, and ``losses`` and ``duplicates`` are events that a budget counts.
   Only the tests use that mode.)
2. *A message that can no longer have an effect is removed* (``pruning.py``).
3. *A message to a node that is down* is not delivered. It arrives after the node restarts, or
   never.
4. *A duplicate of a request that still waits at its voter* is not delivered, since both would get
   the same answer together.
"""

from bisect import insort
from itertools import chain
from struct import Struct

from tests.simulation.exhaustive import actions
from tests.simulation.exhaustive.bounds import Bound, Budget
from tests.simulation.exhaustive.history_variables import HistoryVariables
from tests.simulation.exhaustive.parts import Parts
from tests.simulation.exhaustive.pruning import Pruner
from tests.simulation.exhaustive.views import check
from tests.simulation.scenarios.invariants import Broken

Net = tuple[int, ...]
"""The sorted numbers of the messages in flight.
Without ``Bound.copies`` a message may appear twice."""

Move = tuple[int, "actions.Action | int", actions.Result, int, bool]
"""One transition: the node, the event or message number, the result, which sent message is lost,
and a duplication flag."""

Next = tuple[bytes, str, Move]
"""A successor: the new state, any invariant that the transition breaks, and the transition
itself."""

_OVER = -1


class Space:
    """The states that are reachable within one bound. The tables grow during the search."""

    def __init__(self, bound: Bound) -> None:
        self.bound = bound
        self.parts = Parts(bound)
        self.nets: list[Net] = []
        self.aux: list[tuple[HistoryVariables, Budget]] = []
        self.beyond = 0
        """The number of events that were not explored because the bound allows no more claims."""
        self.pruner = Pruner(self.parts, restarts=bound.restarts, prompt=bound.prompt)
        self._net_of: dict[Net, int] = {}
        self._aux_of: dict[tuple[HistoryVariables, Budget], int] = {}
        self.history_vars_of: list[int] = []
        """For each entry of ``aux``, the ID of its history variables without the budget."""
        self._history_vars: dict[HistoryVariables, int] = {}
        self._invariant_of: list[int] = []
        self._invariants: dict[object, int] = {}
        self._aux_after: dict[tuple[int, int], int | str] = {}
        self._effects: list[tuple[tuple[actions.Fact, ...], tuple[actions.Cost, ...]]] = []
        self._effect_of: dict[tuple[tuple[actions.Fact, ...], tuple[actions.Cost, ...]], int] = {}
        self._effects_of: dict[int, tuple[int, int, int, int]] = {}
        self._kept: list[actions.Result] = []
        self._merged: dict[tuple[int, tuple[int, ...]], int] = {}
        self._checked: dict[tuple[int, ...], str] = {}
        row = Struct(f">{bound.voters + 2}I")
        self._pack = row.pack
        self.unpacked = row.unpack

    def first(self) -> bytes:
        local = self.parts.first()
        position = self.parts.locals[0].record.committed
        history_vars = HistoryVariables(
            history=((position.version, position.digest),),
            versions=(("t0", 1),),
            sets=((0, self.parts.voters),),
        )
        return self._pack(
            *local, self._keep_net(()), self._keep_aux(history_vars, self.bound.budget)
        )

    def _keep_net(self, net: Net) -> int:
        number = self._net_of.get(net)
        if number is None:
            self._net_of[net] = number = len(self.nets)
            self.nets.append(net)
        return number

    def _keep_aux(self, history_vars: HistoryVariables, budget: Budget) -> int:
        number = self._aux_of.get((history_vars, budget))
        if number is None:
            self._aux_of[history_vars, budget] = number = len(self.aux)
            self.aux.append((history_vars, budget))
            self.history_vars_of.append(
                self._history_vars.setdefault(history_vars, len(self._history_vars))
            )
            self._invariant_of.append(
                self._invariants.setdefault(
                    (history_vars.decided, history_vars.seen), len(self._invariants)
                )
            )
        return number

    # ------------------------------------------------------------ successors

    def successors(self, state: bytes) -> list[Next]:
        """Returns the successors of a state.
        Their order depends on the search so far; ``trace.in_order`` sorts them."""
        *row, net, aux = self.unpacked(state)
        parts = self.parts
        copies = self.bound.copies
        _, budget = self.aux[aux]
        up = parts.up
        receiver = parts.receiver
        out: list[Next] = []
        previous = -1
        flying = self.nets[net]
        there = set(flying)
        for packet in flying:
            if packet == previous:
                continue
            previous = packet
            n = receiver[packet]
            if not up[row[n]]:
                continue
            rest = net if copies else self._without(net, packet)
            for result in parts.deliver(row[n], packet):
                if (
                    copies
                    and result.node == row[n]
                    and not result.facts
                    and there.issuperset(result.packets)
                ):
                    continue  # nothing has changed
                self._add_successor(out, row, n, rest, aux, result, packet, doubled=False)
                if not copies and budget.duplicates:
                    self._add_successor(out, row, n, net, aux, result, packet, doubled=True)
        gossip = budget.gossips > 0
        for n, number in enumerate(row):
            for transition in parts.transitions(number):
                if transition.cost is not None and not getattr(budget, transition.cost.value):
                    continue
                for result in parts.results(number, transition):
                    self._add_successor(
                        out, row, n, net, aux, result, transition.action, doubled=False
                    )
            if parts.restoring[number]:
                for transition in parts.restores(number, row):
                    for result in parts.results(number, transition):
                        self._add_successor(
                            out, row, n, net, aux, result, transition.action, doubled=False
                        )
            if self.bound.first:
                for transition in chain(
                    parts.confirmations(number, row),
                    parts.leaves(number, row) if budget.leaves else (),
                ):
                    for result in parts.results(number, transition):
                        self._add_successor(
                            out, row, n, net, aux, result, transition.action, doubled=False
                        )
            if budget.snapshots:
                for transition in parts.skips(number, row):
                    for result in parts.results(number, transition):
                        self._add_successor(
                            out, row, n, net, aux, result, transition.action, doubled=False
                        )
            if gossip or parts.wants[number]:
                for transition in parts.learns(number, row, gossip=gossip):
                    for result in parts.results(number, transition):
                        self._add_successor(
                            out, row, n, net, aux, result, transition.action, doubled=False
                        )
        return out

    def _add_successor(
        self,
        out: list[Next],
        row: list[int],
        n: int,
        net: int,
        aux: int,
        result: actions.Result,
        what: actions.Action | int,
        *,
        doubled: bool,
    ) -> None:
        if result.broken:
            out.append((b"", result.broken, (n, what, result, -1, doubled)))
            return
        effects = self._effects_of.get(id(result)) or self._effect_ids(result)
        effect = effects[doubled]
        after: int | str = aux
        if effect:
            known = self._aux_after.get((aux, effect))
            after = self._apply_effect(aux, effect) if known is None else known
            if after.__class__ is str:
                out.append((b"", str(after), (n, what, result, -1, doubled)))
                return
            if after == _OVER:
                self.beyond += actions.Cost.CLAIM in result.costs
                return
        nodes = row.copy()
        nodes[n] = result.node
        packets = result.packets
        flying = self._in_flight(nodes, n, net, packets)
        out.append((self._pack(*nodes, flying, after), "", (n, what, result, -1, doubled)))
        if packets and self.aux[int(after)][1].losses:
            lost = self._apply_effect(aux, effects[2 + doubled])
            for at in range(len(packets)):
                flying = self._in_flight(nodes, n, net, packets[:at] + packets[at + 1 :])
                out.append((self._pack(*nodes, flying, lost), "", (n, what, result, at, doubled)))

    def _in_flight(self, nodes: list[int], n: int, net: int, packets: tuple[int, ...]) -> int:
        """Returns the messages in flight after node ``n`` has changed.
        Omits messages that can no longer have an effect."""
        if packets:
            merged = self._merged.get((net, packets))
            net = self._merge(net, packets) if merged is None else merged
        if not self.bound.reduced:
            return net
        pruner = self.pruner
        receiver = self.parts.receiver
        sender = self.parts.sender
        known = self.pruner.known
        flying = self.nets[net]
        alive = []
        for p in flying:
            to = receiver[p]
            of = sender[p]
            if to == n or of == n:
                key = (p, nodes[to], nodes[of])
                over = known.get(key)
                if pruner.tried(key) if over is None else over:
                    continue
            alive.append(p)
        return net if len(alive) == len(flying) else self._keep_net(tuple(alive))

    def _merge(self, net: int, packets: tuple[int, ...]) -> int:
        flying = list(self.nets[net])
        for packet in packets:
            if (
                self.parts.sender[packet] + 1 in self.bound.apart
                and self.parts.receiver[packet] + 1 in self.bound.apart
            ):
                continue
            if not self.bound.copies or packet not in flying:
                insort(flying, packet)
        merged = self._merged[net, packets] = self._keep_net(tuple(flying))
        return merged

    def _without(self, net: int, packet: int) -> int:
        flying = list(self.nets[net])
        flying.remove(packet)
        return self._keep_net(tuple(flying))

    # ------------------------------------------------------------ history variables and budget

    def _effect_ids(self, result: actions.Result) -> tuple[int, int, int, int]:
        """Returns four IDs that describe how a result changes the history variables and the budget.
        The IDs stand for normal delivery, a duplicate, a loss, and a duplicate plus a loss. ID 0
        means that nothing changes."""
        costs = (
            (),
            (actions.Cost.DUPLICATE,),
            (actions.Cost.LOSS,),
            (actions.Cost.DUPLICATE, actions.Cost.LOSS),
        )
        first, second, third, fourth = (
            self._effect(result.facts, (*result.costs, *more)) for more in costs
        )
        self._kept.append(result)
        self._effects_of[id(result)] = first, second, third, fourth
        return first, second, third, fourth

    def _effect(self, facts: tuple[actions.Fact, ...], costs: tuple[actions.Cost, ...]) -> int:
        if not facts and not costs:
            return 0
        effect = (facts, tuple(sorted(costs, key=lambda cost: cost.value)))
        number = self._effect_of.get(effect)
        if number is None:
            self._effects.append(effect)
            self._effect_of[effect] = number = len(self._effects)
        return number

    def _apply_effect(self, aux: int, effect: int) -> int | str:
        """Applies an effect, and returns the ID of the new history variables and budget. Returns
        ``_OVER`` instead if the budget is exceeded, or a description if an invariant breaks."""
        after = self._aux_after.get((aux, effect))
        if after is None:
            facts, costs = self._effects[effect - 1]
            after = self._aux_after[aux, effect] = self.apply_facts(aux, facts, costs)
        return after

    def apply_facts(
        self, aux: int, facts: tuple[actions.Fact, ...], costs: tuple[actions.Cost, ...]
    ) -> int | str:
        """Like ``_apply_effect``, but takes the facts and costs themselves instead of an effect's
        ID."""
        history_vars, budget = self.aux[aux]
        left = budget.less(costs)
        if left is None:
            return _OVER
        try:
            return self._keep_aux(history_vars.after(facts), left)
        except Broken as error:
            return str(error)

    # ------------------------------------------------------------ invariants

    def invariant(self, row: list[int], aux: int) -> str:
        """Checks the cross-node invariants in this state.
        Returns the broken one, or an empty string."""
        view_of = self.parts.view_of
        views = self.parts.views
        key = (self._invariant_of[aux], *[view_of[n] for n in row])
        known = self._checked.get(key)
        if known is None:
            known = ""
            try:
                check([views[v] for v in key[1:]], self.aux[aux][0])
            except Broken as error:
                known = str(error)
            self._checked[key] = known
        return known

    def at_rest(self, row: list[int]) -> bool:
        """Whether no node has running work of its own: no write, no staging, no catch-up.
        Messages in flight are ignored."""
        parts = self.parts
        if any(parts.under_way[n] for n in row):
            return False
        if any(parts.restoring[n] and any(parts.restores(n, row)) for n in row):
            return False
        return not any(parts.wants[n] and any(parts.learns(n, row, gossip=False)) for n in row)
