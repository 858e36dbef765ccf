"""Checks automatic merges. The node's background job is stopped, and the test takes each of the
cluster's steps itself, so that people can act between any two of them.

The checks do not predict a step. They demand a reason for whatever it has done:

- A landing is a merge that the model would allow the giver now, of a head that the giver has agreed
  to. From a queue, the base moves to exactly a candidate on which CI has since reported success.
- An intent ends only with a departure whose cause is true.
- A candidate is git's merge of the head into the base, or into an earlier candidate. It is built
  again only on another parent, and no other branch is below the prefix.
- Once CI has reported on every candidate, only intents that lack something remain.
"""

import asyncio
from contextlib import contextmanager
from dataclasses import dataclass

from node.protocol.model.names import RepositoryName
from node.service.pulls.queue.runner import QueueRunner
from node.service.pulls.queue.steps import Look
from node.service.read.reads import Consistency
from tests.simulation.planted.planting import replaced
from tests.stateful.pulls.model import CANDIDATES, Person, Rule, Token
from tests.stateful.pulls.oracle import require
from tests.support.github import WEB

STEPS_MAX = 100
"""The cluster must come to rest within so many steps."""


@dataclass
class Wish:
    giver: Person
    method: str
    base: str
    base_changes: int
    head: str
    """What the giver has agreed to."""
    moves: int
    """How often the branch had moved by then."""
    rule: Rule | None
    """The base's rule at that time."""


@contextmanager
def stopped_runner():
    """Yields a list that gets the ``QueueSteps`` of the node that starts within the block."""
    found = []

    async def keep_time(runner):
        found.append(runner._steps)
        await asyncio.Event().wait()

    with (
        replaced(QueueRunner, "_keep_time", keep_time).planted(),
        replaced(QueueRunner, "_wake", lambda *_: None).planted(),
    ):
        yield found


class MergeQueue:
    def __init__(self, scenario, steps):
        self.s = scenario
        self.wishes = {}
        """The model's intents, by request."""
        self.results = {}
        """What CI has last reported on each candidate since that was built.
        A fast-forward keeps the result of the head."""
        self._steps = steps
        self._name = RepositoryName.parse(WEB)
        self._records = {}
        """The records of the requests in ``wishes``, as they were last checked."""

    @property
    def candidates(self):
        intents = (pull.intent for pull in self._records.values() if pull.intent)
        return [each.candidate for each in intents if each.candidate]

    async def note_wish(self, request, giver, method):
        model = self.s.model
        moves = len(model.moves[request.head])
        head = model.tips[request.head]
        base = request.base
        rule = model.rules.get(base)
        self.wishes[request] = Wish(giver, method, base, request.base_changes, head, moves, rule)
        self._records[request] = await self.read(request)
        require(self._records[request].intent, "an acknowledged intent is stored")

    async def note_cancellation(self, request):
        require(not (await self.read(request)).intent, "a cancelled intent is gone")
        self._forget(request)

    def is_held(self, request):
        """Whether only its giver may replace the intent."""
        is_current = self.wishes[request].head == self.s.model.tips.get(request.head)
        return is_current and self._may_merge(request)

    async def take_a_step(self):
        """Returns whether the cluster has written anything."""
        await self.check()
        look = await self._steps.take(self._name, Look())
        require(not look.failures and not look.is_undecided, "no step of the cluster fails")
        for request, before in list(self._records.items()):
            after = await self.read(request)
            if after.state == "merged":
                await self._check_landing(request, before, after)
            elif (after.intent, after.departures) != (before.intent, before.departures):
                self.s.trace.append(f"  #{request.number}: {_described(after)}")
                await self._check_change(request, before, after)
                self.s.model.note_write(request)
        await self.check()
        return look.has_written

    async def come_to_rest(self, report=None):
        """``report`` gives a result to each candidate that has none."""
        for _ in range(STEPS_MAX):
            for candidate in self.candidates if report else ():
                if self.results.get(candidate.commit, "pending") == "pending":
                    await report(candidate.commit)
            if not await self.take_a_step():
                return
        require(False, "the cluster comes to rest")

    def check_rest(self):
        for request, wish in self.wishes.items():
            name = f"#{request.number}"
            require(not self._records[request].intent.is_queued, f"{name} has left the queue")
            require(self._may_merge(request), f"the intent of {name} has ended with its rights")
            require(self._judge(request).possibly - {"behind"}, f"{name} is ready, and has landed")
            require("conflict" not in self._judge(request).surely, f"{name} ends with a conflict")
            require(wish.head == self.s.model.tips[request.head], f"{name} follows its branch")
            self.s.counts["automatic: waits"] += 1

    async def check(self):
        for request in list(self.wishes):
            pull = self._records[request] = await self.read(request)
            if pull.intent:
                is_possible = request.state == "open" and not request.is_draft
                require(is_possible, f"the intent of #{request.number} has ended")
                continue
            if request.state != "merged":
                self._check_ending(request, pull)
            self._forget(request)

        listed = await self.s.team.ada.get(f"git/matching-refs/heads/{CANDIDATES}")
        found = {each["ref"].removeprefix("refs/heads/"): each["object"]["sha"] for each in listed}
        named = {each.branch: each.commit for each in self.candidates}
        require(found == named, f"the candidates' branches are {named}, not {found}")
        await self._check_clone()

    async def _check_clone(self):
        git = self.s.git
        intents = (pull.intent for pull in self._records.values() if pull.proposal)
        for candidate in (each.candidate for each in intents if each and each.candidate):
            branches = await git.branches(self.s.team.ada)
            tips = (tip for name, tip in branches.items() if name.startswith(CANDIDATES))
            is_cloned = any(git.contains(tip, candidate.commit) for tip in tips)
            require(not is_cloned, "a clone gets no candidate that contains a proposal")
            self.s.counts["proposal: has a candidate"] += 1

    def _forget(self, request):
        self.wishes.pop(request, None)
        self._records.pop(request, None)

    async def read(self, request):
        service = self.s.team.site.service
        register = await service.reads.read(self._name, Consistency.LINEARIZABLE)
        return (await service.pulls.reader.get(register, request.number)).pull

    def _judge(self, request):
        wish = self.wishes[request]
        return self.s.model.judge(request, wish.giver, wish.method, is_automatic=True)

    def _may_merge(self, request):
        wish = self.wishes[request]
        is_revoked = isinstance(wish.giver, Token) and wish.giver is not self.s.token
        return not is_revoked and self.s.model.may_merge_into(wish.giver, wish.base)

    def _later_moves(self, request):
        return self.s.model.moves[request.head][self.wishes[request].moves :]

    async def _check_landing(self, request, before, after):
        s = self.s
        s.trace.append(f"  #{request.number} lands")
        s.request = request
        wish = self.wishes[request]
        judgment = self._judge(request)
        rule = s.model.rules.get(s.base)
        require(self._may_merge(request), "the giver may still merge")
        require(_safeguards(wish.rule) <= _safeguards(rule), "the base has kept its protection")
        require((s.base, s.tips[1]) == (wish.base, wish.head), "what lands was agreed to")
        unmet = judgment.surely - {"behind"}
        require(not unmet, f"#{request.number} has landed, although it lacks {sorted(unmet)}")

        landed = await s.fetch(s.base)
        if rule and rule.strict:
            candidate = before.intent.candidate
            require(candidate and candidate.commit == landed, "the base moves to the candidate")
        if rule and rule.strict and rule.statuses:
            require(self.results.get(landed) == "success", "the candidate has passed")
            require(after.evidence.tested == landed, "the evidence names what was tested")
        s.counts[f"automatic: landed {'from' if rule and rule.strict else 'without'} a queue"] += 1
        await s.note_landing(wish.giver, wish.method, landed, judgment)

    async def _check_change(self, request, before, after):
        if after.intent is None:
            return
        if after.intent.head != before.intent.head:
            self._check_renewal(request, before.intent.fork)
        candidate = after.intent.candidate
        if candidate and candidate != before.intent.candidate:
            await self._check_candidate(request, before.intent.candidate, candidate)
        if after.intent.conflicts_with:
            self.s.counts["automatic: conflicts with an earlier entry"] += 1
        if before.intent.is_queued and not after.intent.is_queued:
            require(after.departures != before.departures, "an entry leaves with a reason")
            self.s.counts["automatic: waits again"] += 1

    def _check_renewal(self, request, fork):
        model = self.s.model
        wish = self.wishes[request]
        base = model.tips[model.base_of(request)]
        head = model.tips[request.head]
        moves = self._later_moves(request)
        start = max(at for at, move in enumerate(moves) if move.old == wish.head)
        if any(move.by is not wish.giver.answerable for move in moves[start:]):
            is_same = model.git.applied(fork, wish.head, base) == model.git.merged(base, head)
            require(is_same, "another person's push keeps an intent only with the same result")
        wish.head = head
        wish.moves = len(model.moves[request.head])
        self.s.counts["automatic: survives a push"] += 1

    async def _check_candidate(self, request, former, candidate):
        s = self.s
        tips = s.model.tips
        base = s.model.base_of(request)
        prefix = f"{CANDIDATES}{base}/"
        others = [each for each in self.candidates if each.branch.startswith(prefix)]
        parents = [tips[base], *(each.commit for each in others if each != former)]
        require(candidate.parent in parents, "a candidate is built on the base, or on another")
        name = f"{prefix}pr-{request.number}-{candidate.parent}"
        require(candidate.branch == name, "a candidate is named as on GitHub")
        require(not self._judge(request).surely - {"behind"}, "only what is ready is built")
        await s.git.fetch(s.team.ada, candidate.commit, tips.values())
        method = self.wishes[request].method
        s.check_landed(method, candidate.parent, tips[request.head], candidate.commit)
        if candidate.commit != tips[request.head]:
            self.results.pop(candidate.commit, None)
        if former:
            require(former.parent != candidate.parent, "a candidate is not built again in vain")
            s.counts["automatic: built again"] += 1
        if candidate.parent != tips[base]:
            s.counts["automatic: built on a candidate"] += 1

    def _check_ending(self, request, pull):
        name = f"the intent of #{request.number}"
        require(pull.departures and pull.departures[-1].has_ended, f"{name} ends with a reason")
        departure = pull.departures[-1]
        is_true = self._is_true(request, departure)
        require(is_true, f"{name} has ended as {departure.cause}: {departure.detail}")
        self.s.counts[f"automatic: ended as {departure.cause}"] += 1

    def _is_true(self, request, departure):
        model = self.s.model
        wish = self.wishes[request]
        base = model.base_of(request)
        match departure.cause:
            case "closed":
                return request.state == "closed"
            case "draft":
                return request.is_draft
            case "base-changed":
                return (base, request.base_changes) != (wish.base, wish.base_changes)
            case "rights":
                return not self._may_merge(request)
            case "unprotected":
                return bool(_safeguards(wish.rule) - _safeguards(model.rules.get(base)))
            case "pushed":
                return any(move.client is not wish.giver for move in self._later_moves(request))
            case "conflict":
                return "conflict" in self._judge(request).surely
            case "unmet":
                return bool(self._judge(request).surely & {"branch", "nothing-to-merge"})
            case "failed":
                candidate = departure.candidate
                is_first = candidate.parent == model.tips[base]
                return is_first and self.results.get(candidate.commit) == "failure"
            case "refused":
                tips = model.tips[base], model.tips[request.head]
                return wish.method == "rebase" and not self.s.rebases(*tips)
        return False


def _safeguards(rule):
    if rule is None:
        return set()
    required = {"approvals": rule.approvals or rule.code_owners, "statuses": rule.statuses}
    return {name for name, value in required.items() if value}


def _described(pull):
    intent = pull.intent
    if intent is None:
        return f"ended as {pull.departures[-1].cause}" if pull.departures else "ended"
    return f"queued={intent.is_queued} head={intent.head} {intent.candidate}"
