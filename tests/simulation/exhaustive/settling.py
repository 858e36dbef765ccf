"""Checks that, from a state without running work, every majority can settle all pending changes if
no further fault occurs.

All messages in flight are dropped. Each majority of the voters then continues alone: its stopped
nodes start, and all other nodes are gone for good. Events run one at a time, and messages arrive in
the order in which they were sent. When nothing is left to do, one timer fires, on each member in
turn. No node may stay in doubt or busy, and all must end at the same position. With handovers, any
``Bound.spare`` nodes may be gone, and all others continue.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import combinations

from tests.simulation.exhaustive import actions
from tests.simulation.exhaustive.parts import Transition
from tests.simulation.exhaustive.space import Space

ROUNDS_MAX = 120
"""How many timers may fire before a cluster counts as blocked.
``Found.rounds_most`` reports how many were needed."""


class Settling:
    """Checks that a cluster can settle.
    Results are cached, because many states differ only in irrelevant details."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._known: dict[tuple[object, ...], str] = {}
        self.good: set[tuple[object, ...]] = set()
        """The states reached in successful runs, recorded just before each timer fired."""
        self.runs = 0
        self.rounds_most = 0

    def problem(self, row: Sequence[int], aux: int) -> str:
        """Runs the check from this state. Returns a description of any unsettled work or broken
        invariant, or "" if every majority settles everything."""
        members = range(len(row))
        bound = self._space.bound
        least = len(row) - bound.spare if bound.first else len(row) // 2 + 1
        for size in sorted({least, len(row)}):
            for live in combinations(members, size):
                if sum(not self._space.parts.locals[row[n]].rejoining for n in live) < least:
                    # A rejoining voter counts as failed until a majority of the others is up (R4).
                    continue
                problem = self._of(row, aux, live)
                if problem:
                    return (
                        f"with only {', '.join(self._space.parts.names[n] for n in live)} left: "
                        f"{problem}"
                    )
        return ""

    def _of(self, row: Sequence[int], aux: int, live: tuple[int, ...]) -> str:
        history_vars = self._space.history_vars_of[aux]
        # For nodes outside ``live``, only the disk contents matter.
        view_of = self._space.parts.view_of
        key = (
            live,
            tuple(number if n in live else view_of[number] for n, number in enumerate(row)),
            history_vars,
        )
        known = self._known.get(key)
        if known is None:
            self.runs += 1
            known = self._known[key] = _Run(self._space, row, aux, live, self).problem()
        return known


class _Run:
    """One attempt to settle, with one set of surviving nodes."""

    def __init__(
        self, space: Space, row: Sequence[int], aux: int, live: tuple[int, ...], known: Settling
    ) -> None:
        self._space = space
        self._row = list(row)
        self._aux = aux
        self._live = live
        self._flying: deque[int] = deque()
        self._known = known

    def problem(self) -> str:
        space = self._space
        for n in self._live:
            number = self._row[n]
            if space.parts.up[number]:
                continue
            broken = self._apply(n, space.parts.beyond(number, actions.Start()))
            if broken:
                return broken
        passed: list[tuple[object, ...]] = []
        for turn in range(ROUNDS_MAX):
            broken = self._drain()
            if broken:
                return broken
            self._known.rounds_most = max(self._known.rounds_most, turn)
            key = (turn, self._live, *self._row, self._space.history_vars_of[self._aux])
            if key in self._known.good or not self._unsettled():
                # No work is running, so any later run from this state ends the same way.
                self._known.good.update(passed)
                return ""
            passed.append(key)
            broken = self._nudge(turn)
            if broken:
                return broken
        return self._unsettled()

    def _apply(self, n: int, results: tuple[actions.Result, ...]) -> str:
        """Applies the first result, in which the node does not crash.
        Returns the broken invariant, if any."""
        result = results[0]
        if result.broken:
            return result.broken
        self._row[n] = result.node
        after = self._space.apply_facts(self._aux, result.facts, ())
        if not isinstance(after, int):
            return str(after)
        self._aux = after
        self._flying += (p for p in result.packets if self._space.parts.receiver[p] in self._live)
        return self._space.invariant(self._row, self._aux)

    def _drain(self) -> str:
        space = self._space
        while True:
            broken = ""
            if self._flying:
                packet = self._flying.popleft()
                n = space.parts.receiver[packet]
                results = space.parts.deliver(self._row[n], packet)
                broken = self._apply(n, results) if results else ""
            else:
                own = next(self._under_way(), None)
                if own is None:
                    return ""
                n, transition = own
                broken = self._apply(n, space.parts.results(self._row[n], transition))
            if broken:
                return broken

    def _under_way(self) -> Iterator[tuple[int, Transition]]:
        space = self._space
        for n in self._live:
            for transition in space.parts.transitions(self._row[n]):
                if transition.action in (actions.WriteDone(), actions.Staged()):
                    yield n, transition
            for transition in space.parts.learns(
                self._row[n], [self._row[m] for m in self._live], gossip=False
            ):
                yield n, transition
            for transition in space.parts.confirmations(
                self._row[n], [self._row[m] for m in self._live]
            ):
                yield n, transition
            for transition in space.parts.restores(
                self._row[n], [self._row[m] for m in self._live]
            ):
                yield n, transition

    def _nudge(self, turn: int) -> str:
        """Advances an idle cluster: a lagging node learns of a higher version from a summary, or
        else one timer fires."""
        space = self._space
        for n in self._live:
            for transition in space.parts.learns(
                self._row[n], [self._row[m] for m in self._live], gossip=True
            ):
                return self._apply(n, space.parts.results(self._row[n], transition))
        for ahead in range(len(self._live)):
            n = self._live[(turn + ahead) % len(self._live)]
            local = space.parts.locals[self._row[n]]
            timers = space.parts.timers(local)
            if timers:
                timer = timers[turn // len(self._live) % len(timers)]
                return self._apply(n, space.parts.beyond(self._row[n], timer))
        return ""

    def _unsettled(self) -> str:
        locals_ = [self._space.parts.locals[self._row[n]] for n in self._live]
        for local in locals_:
            if local.rejoining:
                return f"{local.me} stays rejoining: {local.rejoin!r}"
            assert local.voter is not None
            assert local.coordinator is not None
            if local.voter.record.in_doubt is not None:
                return f"{local.me} stays in doubt: {local.coordinator!r}, {local.voter!r}"
            if local.register.position != locals_[0].register.position:
                return (
                    f"{local.me} stands at {local.register.position}, "
                    f"{locals_[0].me} at {locals_[0].register.position}"
                )
            if local.coordinator.busy:
                return f"{local.me} stays busy: {local.coordinator!r}"
        return ""
