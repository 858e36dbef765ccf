"""Somebody proposes a change without a branch, and people release, build, approve and merge it.

For the model, a proposal is a request whose branch the server must never show. So the oracle's
promise must hold as for any other request. Each proposal is merged or closed within its step,
because the other steps expect a branch. The first two seeds leave this step out.

Git may send a push twice, so a late copy follows each later push, and the proposal's end.

Some proposals come from an import, whose verdicts the model ignores.
"""

import copy
import random
from functools import partial

from node.records.pulls.source_pulls import Person
from tests.stateful.pulls.model import MAIN
from tests.stateful.pulls.oracle import require
from tests.stateful.pulls.steps.actions import METHODS, edited, get_approvals, give_verdict
from tests.stateful.pulls.steps.teamwork import approve_as_owner
from tests.support.github import WEB
from tests.support.imported_pulls import body_of, review, source_pull

STEP = "offer_a_proposal"
IMPORT = "import_a_proposal"
SHARE = 0.04
IMPORTED_SHARE = 0.3
FAVORED_SHARE = 0.7
ACTIONS = 7
PASSED = {"context": "ci", "state": "success"}
SITUATIONS = (
    "proposal: imported",
    "proposal: landed",
    "proposal: released",
    "proposal: pushed after its release",
    "proposal: waits for a release",
    "proposal: has a candidate",
    "proposal: a late copy of a push",
    *(f"proposal: its author cannot {what}" for what in ("release", "report", "merge")),
)


class Proposals:
    def __init__(self, scenario, seed, favored):
        self.s = scenario
        self.random = random.Random(f"proposals {seed}")
        self.share = FAVORED_SHARE if favored in (STEP, IMPORT) else SHARE if seed > 2 else 0
        self.imports = random.Random(f"imports {seed}")
        self.imported_share = {IMPORT: 1, STEP: 0}.get(favored, IMPORTED_SHARE)
        self.count = 0
        self.request = None
        self.commits = []
        """The heads that the present proposal has had."""
        self.pushes = []
        """The pushes to it, each of which can be sent again."""
        self.released = None

    async def take_a_step(self):
        s = self.s
        if self.random.random() >= self.share or MAIN not in s.model.tips:
            return
        s.trace.append(STEP)
        focus = s.request
        await self._open()
        weights = {self._push: 2, self._release: 3, self._report: 3, self._approve: 2}
        weights |= {self._merge: 2, self._ask_for_a_merge: 2 if s.queue else 0}
        actions = self.random.choices(list(weights), list(weights.values()), k=ACTIONS)
        landing = self._ask_for_a_merge if s.queue and self.random.random() < 0.5 else self._merge
        for action in (*actions, self._report, self._approve, landing, self._release):
            s.request = self.request
            await action()
            if self.request.state == "merged":
                s.counts["proposal: landed"] += 1
                break
            await self._check()
        await self._end()
        s.request = focus if focus and focus.state == "open" else None

    @property
    def _head(self):
        return self.commits[-1]

    def _somebody(self):
        """Often returns the author."""
        people = [each for each in self.s.model.people if not each.is_disabled]
        return self.request.author if self.random.random() < 0.3 else self.random.choice(people)

    async def _open(self):
        s = self.s
        self.count += 1
        author = self.random.choice([each for each in s.model.people if not each.is_disabled])
        self.commits = []
        self.pushes = []
        self.released = None
        if self.imports.random() < self.imported_share:
            await self._import(author)
            return
        await self._offer(author, s.model.tips[MAIN])
        newest, *_ = await s.team.ada.get("pulls")
        self.request = s.request = s.model.open(newest["number"], author, self._name, MAIN)
        self.request.is_held = True
        await self._check()

    async def _import(self, author):
        """The source says that everybody has approved, or has vetoed. Somebody else has pushed
        there, and may not be mapped."""
        s = self.s
        people = s.model.people
        base = s.model.tips[MAIN]
        commit = s.git.commit([edited(s, [base])], files={"proposed": f"{len(s.trace)}\n"})
        helper = self.imports.choice(people)
        verdict = self.imports.choice(("approved", "approved", "changes_requested"))
        account = self.imports.choice((helper.login, None))
        newest = await s.team.ada.get("pulls?state=all&per_page=1")
        pull = source_pull(
            newest[0]["number"] + 1 if newest else 1,
            base,
            commit,
            head=f"topic-{self.count}",
            author=Person("author", author.login),
            pushers=(Person(helper.login, account),),
            reviews=tuple(
                review(key, verdict, Person("reviewer", each.login))
                for key, each in enumerate(people)
            ),
        )
        revisions = f"{commit}\n^{base}\n".encode()
        pack = s.git.run("pack-objects", "-q", "--revs", "--stdout", stdin=revisions).stdout
        s.trace.append(f"  import {commit} by {author.login} and {helper.login}, {verdict}")
        await s.team.ada("POST", "pulls/imported", body_of([pull], pack))

        s.model.move(self._name, commit, author)
        self.commits.append(commit)
        self.request = s.request = s.model.open(pull.number, author, self._name, MAIN)
        self.request.is_held = True
        self.request.has_unmapped = account is None
        self.request.contributors |= {helper, s.admin}
        s.counts["proposal: imported"] += 1
        await self._check()
        for person in (helper, s.admin):
            if not person.is_disabled:
                await give_verdict(s, person, approves=True)
                await self._check()

    @property
    def _name(self):
        return f"proposal:{self.count}"

    async def _offer(self, author, parent):
        s = self.s
        commit = s.git.commit([edited(s, [parent])], files={"proposed": f"{len(s.trace)}\n"})
        before = await s.git.refs(s.team.ada)
        ref = {f"{MAIN}/topic-{self.count}": commit}
        known = {MAIN: s.model.tips[MAIN]}
        as_git = copy.copy(s.apis[author])
        as_git.headers = as_git.headers | {"User-Agent": "git/2.50.0"}
        push = partial(s.git.push, as_git, ref, known, "refs/for/", ["force-push"])
        refusal = await push()
        s.trace.append(f"  {author.login}: propose {commit} -> {refusal!r}")
        require(not refusal, "whoever can read can propose")
        require(await s.git.refs(s.team.ada) == before, "a proposal changes no ref of a clone")
        s.model.move(self._name, commit, author)
        self.commits.append(commit)
        if self.pushes:
            await self._repeat(self.pushes[-1])
        self.pushes.append(push)

    async def _repeat(self, push):
        s = self.s
        before = await s.team.ada.get("pulls?state=all&per_page=1")
        answer = await push()
        s.trace.append(f"  a late copy of a push -> {answer!r}")
        after = await s.team.ada.get("pulls?state=all&per_page=1")
        heads = [(each["number"], each["head"]["sha"]) for each in (*before, *after)]
        require(heads[0] == heads[1], "a late copy of a push opens and moves no proposal")
        require(answer, "a late copy of a push does not report a success that is past")
        s.counts["proposal: a late copy of a push"] += 1

    async def _push(self):
        if self.released == self._head:
            self.s.counts["proposal: pushed after its release"] += 1
        await self._offer(self.request.author, self._head)
        self.request.is_held = True
        await self._let_the_queue_work()

    async def _release(self):
        """The commit may be one that the author has replaced since."""
        person = self._somebody()
        commit = self._head if self.random.random() < 0.8 else self.random.choice(self.commits)
        must = person.may_write and person is not self.request.author and commit == self._head
        path = f"pulls/{self.request.number}/release"
        if await self.s.send(person, "PUT", path, {"sha": commit}, must=must):
            self.released = commit
            self.request.is_held = False
            self.s.counts["proposal: released"] += 1
            await self._let_the_queue_work()
        self._count_refusal(person, "release")

    async def _report(self):
        person = self._somebody()
        must = person.may_write and person is not self.request.author
        if await self.s.send(person, "POST", f"statuses/{self._head}", PASSED, must=must):
            self.s.model.statuses[self._head] = "success"
            if self.s.queue:
                self.s.queue.results[self._head] = "success"
        self._count_refusal(person, "report")

    async def _approve(self):
        await give_verdict(self.s, self._somebody(), approves=True)
        await get_approvals(self.s)
        await approve_as_owner(self.s)

    async def _merge(self):
        person = self._somebody()
        method = self.random.choice(METHODS)
        if person is not self.request.author:
            await self.s.merge(person, method)
            return
        for route in ("merge", "auto_merge"):
            path = f"pulls/{self.request.number}/{route}"
            await self.s.send(person, "PUT", path, {"merge_method": method}, must=False)
        self._count_refusal(person, "merge")

    async def _ask_for_a_merge(self):
        s = self.s
        request = self.request
        if request in s.queue.wishes or request.author is s.admin:
            return
        path = f"pulls/{request.number}/auto_merge"
        if await s.send(s.admin, "PUT", path, {"merge_method": "squash"}, must=False, may=True):
            await s.queue.note_wish(request, s.admin, "squash")
            await self._let_the_queue_work()

    async def _let_the_queue_work(self):
        """The checks of the queue demand that only what is ready gets a candidate."""
        s = self.s

        async def build(commit):
            await s.send(s.admin, "POST", f"statuses/{commit}", PASSED, must=True)
            s.model.statuses[commit] = s.queue.results[commit] = "success"

        if s.queue and self.request in s.queue.wishes:
            await s.queue.come_to_rest(build)

    def _count_refusal(self, person, what):
        if person is self.request.author and person.may_write:
            self.s.counts[f"proposal: its author cannot {what}"] += 1

    async def _check(self):
        s = self.s
        request = self.request
        shown = await s.team.ada.get(f"pulls/{request.number}")
        require(shown["head"]["sha"] == self._head, "a proposal follows its pushes")
        require(shown["head"]["repo"]["full_name"] != WEB, "a proposal comes from a fork")
        released = shown["proposal"]["released_sha"]
        require(released == self.released, f"{self.released} is released, and not {released}")

        surely, possibly, _ = s.model.judge(request, s.admin)
        unmet = {each["kind"] for each in shown["unmet_requirements"]}
        if request.author is not s.admin:
            require(surely <= unmet <= possibly, f"it lacks {sorted(surely)}, but shows {unmet}")
        if "release" in unmet:
            s.counts["proposal: waits for a release"] += 1

    async def _end(self):
        s = self.s
        request = self.request
        if request.state == "open":
            path = f"pulls/{request.number}"
            await s.send(request.author, "PATCH", path, {"state": "closed"}, must=True)
            request.state = "closed"
        if self.pushes:
            await self._repeat(self.pushes[-1])
        if s.queue:
            await s.queue.check()
        s.model.requests.remove(request)
        del s.model.tips[self._name]
