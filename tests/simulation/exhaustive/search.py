"""Searches a state space breadth first, until it is exhausted or time or memory runs out. Reports
how far the search got.

Because the search is breadth first, it reaches the first state that breaks an invariant by a
shortest sequence of events. It prints that sequence step by step.
"""

import resource
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from itertools import pairwise

from tests.simulation.exhaustive.bounds import Bound
from tests.simulation.exhaustive.settling import Settling
from tests.simulation.exhaustive.space import Move, Space
from tests.simulation.exhaustive.trace import format_trace, in_order

PROGRESS_S = 5.0
CHECK_EVERY = 512
"""The number of states between two checks of the clock."""


@dataclass(slots=True)
class Found:
    """The results of a search.
    If ``complete`` is false, the search covered only the states up to ``depth_complete``."""

    bound: str
    complete: bool = False
    states: int = 0
    transitions: int = 0
    depth_complete: int = 0
    """The search has expanded every state that is reachable within this many events."""
    depth: int = 0
    """The largest distance from the initial state to any state found."""
    decided_most: int = 0
    """The most changes decided in any run.
    A value below the number of requests can mean that the bound is too tight."""
    at_rest: int = 0
    """The number of idle states.
    From an idle state, every majority must be able to settle even if all messages are lost."""
    settlings: int = 0
    """The number of distinct runs of the settling check.
    ``rounds_most`` is the most timers that any such run needed."""
    rounds_most: int = 0
    parts: int = 0
    """The number of distinct node states. ``steps`` counts the calls to the real state machines."""
    steps: int = 0
    beyond: int = 0
    """The number of events that were not explored because they would exceed the bound."""
    surprises: int = 0
    """The number of messages that were wrongly assumed to be obsolete; see ``pruning.Pruner``."""
    seconds: float = 0.0
    cpu_seconds: float = 0.0
    memory_mib: int = 0
    broken: str = ""
    path: list[int] = field(default_factory=list)
    """The index of the event taken at each step, starting from the initial state.
    ``--replay`` takes this list."""
    trace: list[str] = field(default_factory=list)

    def as_dict(self) -> dict[str, object]:
        return asdict(self)


class Search:
    """Explores the states within one bound. ``run`` stops early if it reaches its time limit."""

    def __init__(self, bound: Bound) -> None:
        self.space = Space(bound)
        self.found = Found(bound.name)
        self._settling = Settling(self.space)
        self._rest: dict[tuple[bytes, int], tuple[bool, str]] = {}
        self._parent: dict[bytes, bytes] = {}

    def run(
        self,
        seconds: float,
        memory_mib: int = 100_000,
        progress: Callable[[Found], None] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> Found:
        """Searches for at most ``seconds``, as measured by ``clock``.
        Tests use CPU time, so that load cannot time them out."""
        began = reported_at = clock()
        cpu_began = time.process_time()
        space = self.space
        found = self.found
        parent = self._parent
        first = space.first()
        parent[first] = b""
        level = [first]
        out_of_time = False
        while level and not found.broken and not out_of_time:
            following: list[bytes] = []
            for count, state in enumerate(level):
                if count % CHECK_EVERY == 0:
                    now = clock()
                    found.seconds = now - began
                    found.states = len(parent)
                    found.memory_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
                    if now - began > seconds or found.memory_mib > memory_mib:
                        out_of_time = True
                        break
                    if progress is not None and now - reported_at > PROGRESS_S:
                        reported_at = now
                        progress(found)
                problem = self._problem(state)
                if problem:
                    self._fail(problem, state, None)
                    break
                successors = space.successors(state)
                found.transitions += len(successors)
                for after, broken, move in successors:
                    if not broken and after not in parent:
                        parent[after] = state
                        following.append(after)
                        *nodes, _, then = space.unpacked(after)
                        broken = space.invariant(nodes, then)
                    if broken:
                        self._fail(broken, state, move)
                        break
                if self._broken:
                    break
            else:
                found.depth_complete += 1
                found.depth += bool(following)
                level = following
        found.complete = not (level or found.broken or out_of_time)
        found.depth += bool(out_of_time)
        found.states = len(parent)
        found.seconds = clock() - began
        found.cpu_seconds = time.process_time() - cpu_began
        found.surprises = space.pruner.surprises
        reached = {space.unpacked(state)[-1] for state in parent}
        found.decided_most = max(len(space.aux[aux][0].decided) for aux in reached)
        found.settlings = self._settling.runs
        found.rounds_most = self._settling.rounds_most
        found.parts = len(space.parts.locals)
        found.steps = space.parts.steps
        found.beyond = space.beyond
        found.memory_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024
        if found.broken:
            found.trace = list(format_trace(Space(self.space.bound), found.path))
        return found

    def _problem(self, state: bytes) -> str:
        """If the state is idle, checks that every majority can settle, and describes any failure.
        Messages are ignored."""
        *row, _, aux = self.space.unpacked(state)
        key = (state[:-8], self.space.history_vars_of[aux])
        known = self._rest.get(key)
        if known is None:
            at_rest = self.space.at_rest(row)
            known = self._rest[key] = (at_rest, self._settling.problem(row, aux) if at_rest else "")
        self.found.at_rest += known[0]
        return known[1]

    @property
    def _broken(self) -> bool:
        return bool(self.found.broken)

    def _fail(self, broken: str, state: bytes, move: Move | None) -> None:
        self.found.broken = broken
        chain = [state]
        while before := self._parent[chain[-1]]:
            chain.append(before)
        chain.reverse()
        for one, other in pairwise(chain):
            ways = in_order(self.space, one)
            self.found.path.append(
                next(n for n, (after, _, _) in enumerate(ways) if after == other)
            )
        if move is not None:
            ways = in_order(self.space, state)
            self.found.path.append(
                next(n for n, (_, _, other_move) in enumerate(ways) if other_move == move)
            )
