"""Models one branch in the home region and its outposts. Each commit is one bit, and a branch's
value is a set of commits.

Each copy of the branch is an "end". At any time, users may commit to, rewind or delete the branch
at any end. A job reads the ends one by one, and writes later or never. A job may stay unscheduled
for a while, which models a stopped job or a push with an unknown outcome. Clocks are arbitrary.
Each end is linearizable, so a push is one compare-and-set. The invariants are:

    loss          every commit is on a branch or a conflict ref, unless a person has removed it
    repetition    a job changes a branch only to apply a user's update that this end has not seen
                  yet
    convergence   a push that is based on current values succeeds, and the ends are equal once no
                  such push remains
"""

from collections import Counter, deque
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, RepoId
from node.protocol.model.names import CONFLICTS_PREFIX
from node.protocol.model.outpost_refs import receipt_ref
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.register import Register
from node.service.outposts import decisions
from node.service.outposts.decisions import Ends, Receipt, Verdict

BRANCH = RefName("refs/heads/topic")
ROOT = 1
HOME = 0
_VOTERS = VoterSet((NodeId("node-1"),))


@dataclass(frozen=True)
class Bound:
    policy: str
    outposts: int
    jobs: int
    """The number of jobs for each outpost.
    Initially the first job holds the claim on the outpost."""
    moves: int
    """The total number of branch updates by users."""
    claims: int = 1
    exists: bool = True
    """Whether the branch exists initially. If so, it was created at the first outpost."""


class End(NamedTuple):
    refs: frozenset
    seen: int = 0
    """The users' branch updates that have reached this end.
    Only the model tracks them; the real code cannot see them."""

    @property
    def value(self):
        return _bits(dict(self.refs).get(BRANCH, ZERO_OID))

    @property
    def commits(self):
        found = self.value
        for ref, oid in self.refs:
            found |= _bits(oid) if ref.startswith(CONFLICTS_PREFIX) else 0
        return found


class Job(NamedTuple):
    number: int
    """The index of this job's outpost in ``State.ends``."""
    name: str
    outpost: End | None = None
    home: End | None = None
    follows_only: bool = False
    """Whether the job read the home region first, and so may only follow it.
    Real jobs do this between two pages of a round."""


class State(NamedTuple):
    ends: tuple[End, ...]
    jobs: tuple[Job, ...]
    moves: int = 0
    claims: int = 0
    owed: int = 0
    """The commits that must not be lost: all acknowledged commits that no user has removed."""


class Broken(Exception):
    pass


def _oid(bits):
    return Oid(f"{bits:02x}".ljust(39, "0") + "1") if bits else ZERO_OID


def _bits(oid):
    return int(oid[:2], 16)


def _contains(commit, ancestor):
    return not _bits(ancestor) & ~_bits(commit)


def _written(end, updates):
    """Applies the ref updates to ``end`` and returns the result.
    Returns ``None`` if an update expects the wrong old value."""
    refs = dict(end.refs)
    if any(refs.get(each.ref, ZERO_OID) != each.old for each in updates):
        return None
    refs |= {each.ref: each.new for each in updates}
    return end._replace(refs=frozenset(item for item in refs.items() if item[1] != ZERO_OID))


def _put(items, index, item):
    return (*items[:index], item, *items[index + 1 :])


class Explorer:
    """Searches breadth first, so that a violation is reported with a shortest path."""

    def __init__(self, bound):
        self.bound = bound
        self.counts = Counter()
        self._receipts = {}
        self._pushes = cache(self._decide)

    def run(self):
        """Explores all states and returns the counts. Raises ``Broken`` at the first violation."""
        first = self._first()
        parents = {first: None}
        queue = deque([first])
        while queue:
            state = queue.popleft()
            what = "no further step"
            try:
                self._check_convergence(state)
                for what, after in (*self._people(state), *self._jobs(state)):
                    if isinstance(after, Broken):
                        raise after
                    if after not in parents:
                        parents[after] = state, what
                        queue.append(after)
            except Broken as broken:
                trace = [what]
                while parents[state]:
                    state, before = parents[state]
                    trace.append(before)
                raise Broken(f"{broken}: {'; '.join(reversed(trace))}") from None
        self.counts["states"] = len(parents)
        return self.counts

    def _first(self):
        bound = self.bound
        empty = End(frozenset())
        ends = [empty] * (bound.outposts + 1)
        if bound.exists:
            ends[1] = End(frozenset({(BRANCH, _oid(ROOT))}))
        for number in range(1, len(ends)):
            claim = self._ends(number, ends[number].refs, ends[HOME].refs).claim("a")
            self._receipts[claim.receipt.oid] = claim.receipt
            ends[HOME] = _written(ends[HOME], claim.updates)
            for _ in range(4):
                for _, target, updates in self._pushes(
                    number, "a", ends[number].refs, ends[HOME].refs
                )[:1]:
                    ends[target] = _written(ends[target], updates)
        jobs = tuple(
            Job(number, name) for number in range(1, len(ends)) for name in "ab"[: bound.jobs]
        )
        return State(tuple(ends), jobs)

    # ------------------------------------------------------------ the product's decisions

    def _ends(self, number, outpost, home):
        key = RepoId(f"acme/web-r{number}-{number}")
        outpost_at, home_at = (
            RefTable({ref: Ref(oid) for ref, oid in refs}) for refs in (outpost, home)
        )
        receipt = self._receipts.get(dict(home).get(receipt_ref(key)), Receipt())
        registers = (
            Register(key, _VOTERS, refs=outpost_at),
            Register(RepoId("acme/web"), _VOTERS, refs=home_at),
        )
        return Ends(f"r{number}", self.bound.policy, *registers, receipt)

    def _decide(self, number, job, outpost, home):
        """Lists the job's possible pushes, each with its destination, in the same order as
        ``Reconciler.run``."""
        ends = self._ends(number, outpost, home)
        if not ends.recorded:
            return (("records", number, ends.record().updates),)
        if decisions.compare(ends.values(BRANCH), _contains) is not Verdict.FOLLOW:
            sends = {
                ends.send({BRANCH: 1}, {BRANCH: home_ms}, (), _contains): None for home_ms in (0, 2)
            }
            pushes = [("sends", HOME, push) for push in sends]
        else:
            pushes = [
                ("follows", number, push) for push in [ends.follow([BRANCH], _contains)] if push
            ]
        if pushes and not ends.claimed_by(job):
            pushes = [("claims", HOME, ends.claim(job))]
        self._receipts |= {push.receipt.oid: push.receipt for *_, push in pushes if push.receipt}
        return tuple((what, target, push.updates) for what, target, push in pushes)

    # ------------------------------------------------------------ steps

    def _people(self, state):
        if state.moves == self.bound.moves:
            return
        new = 2 << state.moves
        for number, end in enumerate(state.ends):
            old = end.value
            where = f"at outpost {number}" if number else "at home"
            values = {"commit": old | ROOT | new, "force back": old & ROOT, "delete": 0}
            if not number and self.bound.policy == "manual":
                values["merge"] = end.commits
            for what, value in values.items():
                if value != old:
                    refs = frozenset(
                        item
                        for item in (dict(end.refs) | {BRANCH: _oid(value)}).items()
                        if item[1] != ZERO_OID
                    )
                    ends = _put(state.ends, number, End(refs, end.seen | new))
                    owed = (state.owed | value & new) & ~(old & ~value)
                    yield (
                        f"{what} {where}",
                        state._replace(ends=ends, moves=state.moves + 1, owed=owed),
                    )

    def _jobs(self, state):
        for index, job in enumerate(state.jobs):
            who = f"job {job.number}{job.name}"
            outpost = state.ends[job.number]
            home = state.ends[HOME]
            if job.outpost and job.home:
                yield from self._write(state, index, who)
                continue
            if job.outpost or job.home:
                read = job._replace(outpost=job.outpost or outpost, home=job.home or home)
                reads = [
                    (
                        "the other end",
                        read if self._choices(read, state) else Job(job.number, job.name),
                    )
                ]
            else:
                reads = [("the outpost", job._replace(outpost=outpost))]
                if self._receipts[dict(home.refs)[receipt_ref(f"-{job.number}")]].job == job.name:
                    reads.append(("home", job._replace(home=home, follows_only=True)))
            for what, after in reads:
                yield f"{who} reads {what}", state._replace(jobs=_put(state.jobs, index, after))

    def _choices(self, job, state):
        pushes = self._pushes(job.number, job.name, job.outpost.refs, job.home.refs)
        allowed = ("follows",) if job.follows_only else ("follows", "sends", "records", "claims")
        return [
            each
            for each in pushes
            if each[0] in allowed and (each[0] != "claims" or state.claims < self.bound.claims)
        ]

    def _write(self, state, index, who):
        job = state.jobs[index]
        idle = state._replace(jobs=_put(state.jobs, index, Job(job.number, job.name)))
        choices = self._choices(job, state)
        if not choices:
            yield f"{who} gives up", idle
        for what, target, updates in choices:
            before = state.ends[target]
            after = _written(before, updates)
            if after is None:
                self.counts["rejected"] += 1
                yield f"{who} is rejected", idle
                continue
            brought = {"sends": job.outpost.seen, "follows": job.home.seen}.get(what, 0)
            ends = _put(state.ends, target, after._replace(seen=after.seen | brought))
            self.counts["conflicts"] += any(
                each.ref.startswith(CONFLICTS_PREFIX) for each in updates
            )
            held = 0
            for end in ends:
                held |= end.commits
            if state.owed & ~held:
                yield f"{who} {what}", Broken("loss")
            elif after.value != before.value and not brought & ~before.seen:
                yield f"{who} {what}", Broken("repetition")
            else:
                yield (
                    f"{who} {what}",
                    idle._replace(ends=ends, claims=state.claims + (what == "claims")),
                )

    def _check_convergence(self, state):
        """Each push to the home region increments a counter.
        So jobs that pushed forever would keep the search from ending."""
        home = state.ends[HOME]
        quiet = True
        for number, outpost in enumerate(state.ends[1:], 1):
            for _, target, updates in self._pushes(number, "a", outpost.refs, home.refs):
                quiet = False
                if _written(state.ends[target], updates) is None:
                    raise Broken("convergence")
        if quiet:
            self.counts["quiet"] += 1
            held = self.bound.policy == "manual"
            if any(
                each.value != home.value
                and not (held and each.value and not each.value & ~home.commits)
                for each in state.ends
            ):
                raise Broken("convergence")
            if state.owed & ~home.commits:
                raise Broken("loss")
