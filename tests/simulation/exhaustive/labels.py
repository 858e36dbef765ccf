"""Explores every interleaving of a repository's renames and deletions with their labels, pushes and
linearizable reads (N5).

    python -m tests.simulation.exhaustive.labels [BOUND…]

The search runs the product's own edits of the list, its check of a name (``Catalog.confirm``) and
its reads (``Reads``). A write to the list or to the repository is a single step here, because other
searches explore consensus. Nodes have no state: each request may be judged by any version of the
list and any label that has ever existed, which covers every lag and every delay.

The search checks that no push commits once a reader has seen the repository absent, unless it was
undeleted in between. It also checks that a repository stays absent while it is purged.
"""

import sys
from collections import Counter, deque
from functools import cache, partial
from itertools import product
from types import SimpleNamespace
from typing import NamedTuple

from node.cluster.peers.catalog import Catalog
from node.common.ports.errors import ReadUnavailable, RepositoryAbsent
from node.protocol.model.names import RepositoryName
from node.records.access.state import AccessState
from node.records.catalog import repository_edits as naming
from node.records.catalog.repositories import Listing, Resolved, Transition
from node.service.read.reads import Consistency, Reads
from tests.simulation.exhaustive.founding import Broken, path_to, run_at_once

NAME = RepositoryName("ada", "app")
OTHER_NAME = RepositoryName("ada", "tool")
ASKED = Resolved(NAME.owner, NAME.name, NAME.key, NAME)
ACTIONS = {"live": ("renamed", "trashed", "erased"), "trash": ("undeleted", "erased")}
"""The transitions that can begin in each state."""


class Bound(NamedTuple):
    transitions: int
    other_writes: int = 0
    """How often the list's version may rise for another reason."""


BOUNDS = {"long-lives": Bound(transitions=5), "busy-list": Bound(transitions=3, other_writes=2)}


class State(NamedTuple):
    writes: tuple = ("created",)
    """The writes to the list. Version ``n`` is the result of the first ``n``."""
    labels: tuple = (0,)
    """The repository's labels, oldest first."""
    absent_since: int = 0
    """The version of the list with the latest deletion that a reader has seen."""


@cache
def _list_after(writes):
    *earlier, action = writes
    if action == "created":
        empty = AccessState()
        return empty.updated(naming.created(empty, NAME, Listing(("node-1",)), ""))
    access = _list_after(tuple(earlier))
    if action == "other":
        return access
    listing = access.lists.get(NAME.key)
    if action == "cleared":
        return access.updated(naming.finished(access.lists, NAME.key, listing.last))

    step = Transition(action, listing.name, "ada", 1, len(earlier))
    if action == "renamed":
        name = OTHER_NAME if listing.key == NAME.key else NAME
        return access.updated(naming.renamed(access, NAME.key, name, step, keep_access=True))
    if action == "undeleted":
        return access.updated(naming.undeleted(access, NAME.key, NAME, step))
    return access.updated(naming.deleted(access, NAME.key, step))


def _listing(writes):
    return _list_after(writes).lists.get(NAME.key)


def _deleted_at(writes):
    """Returns the version since which the repository has not been live."""
    version = len(writes)
    while _listing(writes[: version - 1]).state != "live":
        version -= 1
    return version


class _Catalog(Catalog):
    """A node's list, which lags until it is refreshed."""

    def __init__(self, writes, version):
        self._writes = writes
        self.version = version

    @property
    def lists(self):
        return _list_after(self._writes[: self.version]).lists

    async def refresh(self):
        self.version = len(self._writes)


class _Reads(Reads):
    """A read that would wait is refused here. A later step repeats it."""

    def __init__(self, catalog, known_label):
        self._catalog = catalog
        self._known = None if known_label is None else SimpleNamespace(labeled=known_label)
        self._clock = SimpleNamespace(now=lambda: 0.0)
        self._limit_s = 0.0
        voters = SimpleNamespace(nodes=(), majority=1)
        self._locator = SimpleNamespace(likely_voters=lambda _: voters)
        outages = SimpleNamespace(lacks=lambda *_: False, retry=lambda: None)
        self._peers = SimpleNamespace(outages=outages)
        self._replicas = SimpleNamespace(check=lambda: None, get=self._no_replica)

    def peek(self, name):
        return self._known

    async def _no_replica(self, repository):
        raise ReadUnavailable("this search has no replicas")


class Explorer:
    """Searches one bound breadth first.
    With ``judges_again=False``, a coordinator accepts a push that an older list has judged."""

    def __init__(self, bound, *, judges_again=True):
        self.bound = bound
        self.judges_again = judges_again
        self.steps = Counter()

    def run(self):
        """Returns the number of states. Raises ``Broken`` with the shortest path to a violation."""
        parents = {State(): None}
        queue = deque(parents)
        while queue:
            state = queue.popleft()
            for label, step in self._moves(state):
                try:
                    after = step()
                except Broken as error:
                    raise Broken("\n".join((*path_to(state, parents), label, str(error)))) from None
                if after not in parents:
                    parents[after] = state, label
                    queue.append(after)
        return len(parents)

    def _moves(self, state):
        for action in self._list_writes(state):
            written = partial(state._replace, writes=(*state.writes, action))
            yield f"list {len(state.writes) + 1}: {action}", written

        versions = range(1, len(state.writes) + 1)
        for version in versions:
            yield f"a node with list {version} labels", partial(self._label, state, version)
        for version, label in product(versions, (None, *state.labels)):
            node = f"a node with list {version} and label {label}"
            yield f"{node} reads", partial(self._read, state, version, label)
            if label is not None:
                yield f"{node} pushes", partial(self._push, state, version, label)

    def _list_writes(self, state):
        counts = Counter(state.writes)
        listing = _listing(state.writes)
        begun = sum(counts[each] for each in {*ACTIONS["live"], *ACTIONS["trash"]})
        if counts["other"] < self.bound.other_writes:
            yield "other"
        if listing.pending and state.labels[-1] > listing.last.version:
            yield "cleared"
        if not listing.pending and begun < self.bound.transitions:
            yield from ACTIONS.get(listing.state, ())

    def _label(self, state, version):
        listing = _listing(state.writes[:version])
        if not listing.pending or listing.last.version < state.labels[-1]:
            return state
        self.steps["label"] += 1
        return state._replace(labels=(*state.labels, version))

    def _push(self, state, version, label):
        try:
            judged_by = run_at_once(_Catalog(state.writes, version).confirm(ASKED, label))
        except RepositoryAbsent:
            return state
        if judged_by < state.labels[-1] and self.judges_again:
            self.steps["judged again"] += 1
            return state
        if judged_by < state.absent_since:
            raise Broken("a push commits after a reader has seen the repository absent")
        self.steps["push"] += 1
        return state

    def _read(self, state, version, label):
        async def from_majority():
            return SimpleNamespace(labeled=state.labels[-1])

        catalog = _Catalog(state.writes, version)
        reads = _Reads(catalog, label)
        try:
            run_at_once(reads._confirmed(ASKED, Consistency.LINEARIZABLE, from_majority))
        except RepositoryAbsent:
            self.steps["absent"] += 1
            deleted_at = _deleted_at(state.writes[: catalog.version])
            return state._replace(absent_since=max(state.absent_since, deleted_at))
        except ReadUnavailable:
            self.steps["wait"] += 1
            seen = state.writes[: catalog.version]
            if "cleared" in seen[_deleted_at(seen) :]:
                raise Broken("a read waits for a repository that was already absent") from None
        return state


if __name__ == "__main__":
    for name in sys.argv[1:] or BOUNDS:
        explorer = Explorer(BOUNDS[name])
        states = explorer.run()
        sys.stdout.write(f"{name}: complete, {states:,} states; steps: {dict(explorer.steps)}\n")
        sys.stdout.flush()
