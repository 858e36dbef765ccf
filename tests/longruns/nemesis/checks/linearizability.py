"""Checks whether the operations could have run one at a time, each at an instant between its start
and its end.

The algorithm is that of Wing and Gong ("Testing and verifying concurrent objects", 1993) as
improved by Lowe ("Testing for linearizability", 2017). It is *just in time*: an operation is
linearized only when that is needed to explain the result of a returning operation. It is
*memoized*: a configuration is (the bit set of pending operations already linearized, the state),
and none is visited twice. A history is linearizable if and only if each object's subhistory is
(Herlihy and Wing 1990; for testing, Horn and Kroening 2015, "P-compositionality"), so
``check_each`` checks one object at a time. An object here is a repository, the protocol's unit of
replication.

An operation with an unknown outcome never returns: it may be linearized at any time after its
start, or never. A read whose result matches the current state is linearized at once. That is safe,
because a read changes no state.

The search is not recursive. If one return needs more than ``CONFIGURATIONS_MAX`` configurations,
the verdict is ``UNDECIDED``. A ``Model`` defines the sequential behavior, so this module knows
nothing about Git.
"""

import math
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Protocol

CONFIGURATIONS_MAX = 200_000
"""The most configurations visited for one response. Real histories need a few hundred.
Reaching the limit takes seconds."""


class Model[State: Hashable, Action](Protocol):
    """The sequential specification of an object."""

    initial: State

    def step(self, state: State, action: Action) -> tuple[State, ...]:
        """Returns the possible states after ``action``, or an empty tuple if the action's result is
        impossible in ``state``."""

    def reads(self, action: Action) -> bool:
        """Whether the action is read-only."""


@dataclass(frozen=True, slots=True)
class Call[Act]:
    """An action and its response. ``end`` is infinite if there was no response."""

    start: float
    end: float
    action: Act
    effect: Hashable = None
    """Calls without a response are interchangeable if they name the same effect. The search then
    takes them in the order of their starts, instead of trying every subset."""


class Verdict(Enum):
    LINEARIZABLE = "linearizable"
    NOT_LINEARIZABLE = "not linearizable"
    UNDECIDED = "undecided"
    """The search exceeded its limit on configurations."""


@dataclass(frozen=True)
class Finding[Act]:
    """A verdict. ``stuck`` is the call that no order explains.
    ``states`` and ``pending`` are taken just before it returns."""

    verdict: Verdict
    configurations: int
    """The largest number of configurations that were visited to explain a single response."""
    stuck: Call[Act] | None = None
    states: tuple[object, ...] = ()
    pending: tuple[Call[Act], ...] = ()


def check[State: Hashable, Act](
    model: Model[State, Act],
    calls: Sequence[Call[Act]],
    configurations_max: int = CONFIGURATIONS_MAX,
) -> Finding[Act]:
    """Checks whether the calls on one object are linearizable."""
    return _Search(model, configurations_max).run(calls)


def check_each[State: Hashable, Act](
    model: Model[State, Act],
    calls: Mapping[str, Sequence[Call[Act]]],
    configurations_max: int = CONFIGURATIONS_MAX,
) -> dict[str, Finding[Act]]:
    """Checks each object separately, and returns one finding per object."""
    return {name: check(model, each, configurations_max) for name, each in calls.items()}


class _Search[State: Hashable, Act]:
    """Tracks all configurations consistent with the calls completed so far."""

    def __init__(self, model: Model[State, Act], configurations_max: int) -> None:
        self._model = model
        self._max = configurations_max
        self._configurations: set[tuple[State, int]] = {(model.initial, 0)}
        self._writes: dict[int, Call[Act]] = {}
        """The pending writes, keyed by their bit."""
        self._reads: dict[int, Call[Act]] = {}
        self._latest_with: dict[Hashable, int] = {}
        self._predecessors: dict[int, int] = {}
        """For the bit of an interchangeable call, the bit of the previous one."""
        self._free: list[int] = []
        self._bits = 0
        self._most = 1

    def run(self, calls: Sequence[Call[Act]]) -> Finding[Act]:
        bits: dict[int, int] = {}
        for _, returns, number in _events(calls):
            call = calls[number]
            if not returns:
                bits[number] = self._begin(call)
                continue
            before = self._configurations
            if not self._return(bits[number]):
                return self._finding(Verdict.UNDECIDED, call, before)
            if not self._configurations:
                return self._finding(Verdict.NOT_LINEARIZABLE, call, before)
            self._end(bits.pop(number))
        return Finding(Verdict.LINEARIZABLE, self._most)

    def _begin(self, call: Call[Act]) -> int:
        if self._free:
            bit = self._free.pop()
        else:
            bit = 1 << self._bits
            self._bits += 1
        if self._model.reads(call.action):
            self._reads[bit] = call
            self._configurations = {
                (state, self._looked(state, done)) for state, done in self._configurations
            }
        else:
            self._writes[bit] = call
            if call.effect is not None and math.isinf(call.end):
                self._predecessors[bit] = self._latest_with.get(call.effect, 0)
                self._latest_with[call.effect] = bit
        return bit

    def _end(self, bit: int) -> None:
        self._reads.pop(bit, None)
        self._writes.pop(bit, None)
        self._free.append(bit)

    def _looked(self, state: State, done: int) -> int:
        """Linearizes every pending read that matches the state."""
        for bit, call in self._reads.items():
            if not done & bit and self._model.step(state, call.action):
                done |= bit
        return done

    def _return(self, bit: int) -> bool:
        """Discards the configurations that cannot explain this call's response.
        Returns False if the search grows too large."""
        kept: set[tuple[State, int]] = set()
        todo = list(self._configurations)
        seen = set(todo)
        while todo:
            state, done = todo.pop()
            if done & bit:
                kept.add((state, done & ~bit))
                continue
            for other, call in self._writes.items():
                is_out_of_turn = self._predecessors.get(other, 0) & ~done
                if done & other or is_out_of_turn:
                    continue
                for after in self._model.step(state, call.action):
                    reached = (after, self._looked(after, done | other))
                    if reached not in seen:
                        seen.add(reached)
                        todo.append(reached)
            if len(seen) > self._max:
                return False
        self._most = max(self._most, len(seen))
        self._configurations = kept
        return True

    def _finding(
        self, verdict: Verdict, stuck: Call[Act], before: set[tuple[State, int]]
    ) -> Finding[Act]:
        pending = tuple(
            call for call in (*self._writes.values(), *self._reads.values()) if call is not stuck
        )
        return Finding(verdict, self._most, stuck, tuple({state for state, _ in before}), pending)


def _events[Act](calls: Sequence[Call[Act]]) -> list[tuple[float, bool, int]]:
    """Returns sorted (time, is a return, call index) tuples.
    Starts sort first, so equal times count as concurrent."""
    starts = [(call.start, False, number) for number, call in enumerate(calls)]
    returns = [
        (call.end, True, number) for number, call in enumerate(calls) if not math.isinf(call.end)
    ]
    return sorted(starts + returns)
