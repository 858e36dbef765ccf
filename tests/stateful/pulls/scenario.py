"""One seeded run. It sends requests as the model's people, and compares the answers with it."""

import random
from collections import Counter

from tests.stateful.pulls import oracle
from tests.stateful.pulls.model import CANDIDATES, GROUP, Model, Person, is_owned
from tests.stateful.pulls.oracle import Reading, require
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.in_process.clone import branches_among
from tests.support.pulls import ROLES

FOCUS = 0.85
"""How often a step stays with the previous step's request, so that requests get somewhere."""


class Scenario:
    def __init__(self, team, git, root, seed):
        self.team = team
        self.git = git
        self.random = random.Random(seed)
        self.people = {name: Person(name, role) for name, role in ROLES.items()}
        self.admin = self.people["ada"]
        """Her rights never change, so she can always look."""
        self.apis = {person: getattr(team, name) for name, person in self.people.items()}
        self.model = Model(git, list(self.people.values()), root)
        self.request = None
        """The request that the present step is about."""
        self.readings = {}
        """What somebody has read of a request, and has not yet given a verdict on."""
        self.token = None
        """The repository's token, if it has one."""
        self.token_makers = {}
        self.tags = {}
        self.queue = None
        """The checks of automatic merges, if this seed has any."""
        self.counts = Counter()
        self.trace = []

    def chance(self, probability):
        return self.random.random() < probability

    def choose_request(self):
        candidates = self.model.open_requests()
        if self.request not in candidates or not self.chance(FOCUS):
            self.request = self.random.choice(candidates) if candidates else None

    def anybody(self):
        """Mostly returns a writer."""
        writers = [each for each in self.model.people if each.may_write]
        return self.random.choice(writers if self.chance(0.9) else self.model.people)

    def any_client(self):
        """Sometimes returns the repository's token."""
        return self.token if self.token and self.chance(0.2) else self.anybody()

    @property
    def base(self):
        return self.model.base_of(self.request)

    @property
    def tips(self):
        """The tips of the request's base and head. A deleted branch has ``None``."""
        return self.model.tips.get(self.base), self.model.tips.get(self.request.head)

    async def send(self, person, method, path, body, *, must, may=False):
        """Sends a write that ``must`` succeed, or only ``may``, or else must be refused.
        Returns the answer if it has succeeded."""
        api = self.apis[person]
        target = f"/api/v3/repos/{WEB}/{path}"
        answer = await ask(api.app, method, target, headers=api.headers, json_body=body)
        said = answer.json["message"] if answer.status >= 400 else ""
        self.trace.append(f"  {person.login}: {method} {path} {body} -> {answer.status} {said}")
        require(answer.status < 500, "no request ends with an internal error")
        if answer.status < 300:
            require(must or may, f"{method} {path} must be refused")
            return answer
        require(not must, f"{method} {path} must succeed")
        return None

    async def push(self, person, branch, tip):
        """Returns whether the branch has moved."""
        model = self.model
        if tip == model.tips.get(branch):
            return False
        is_allowed = model.may_push(person, branch, tip)
        refusal = await self.git.push(self.apis[person], {branch: tip}, model.tips)
        self.trace.append(f"  {person.login}: push {branch} {tip} -> {refusal!r}")
        require(is_allowed != bool(refusal), f"the push must {'land' if is_allowed else 'fail'}")
        if is_allowed:
            model.move(branch, tip, person)
        return is_allowed

    async def revoke_the_token(self):
        if self.token:
            self.trace.append(f"  {self.token.login} is revoked")
            await self.team.site.edit({WEB: {"tokens": {self.token.login: None}}})
            self.token = None

    async def edit(self, person, **changes):
        if self.token and self.token.maker is person:
            await self.revoke_the_token()
        vars(person).update(changes)
        self.trace.append(f"  {person}")
        await self.team.site.edit(
            {
                person.login: {"disabled": person.is_disabled},
                GROUP: {"members": {person.login: "read" if person.is_lead else None}},
                WEB: {"grants": {person.login: person.role}},
            }
        )

    async def rename(self, person):
        person.renames += 1
        login = f"{person.login.partition('-')[0]}-{person.renames}"
        self.trace.append(f"  {person.login} becomes {login}")
        await self.team.ada("PATCH", f"/api/v3/admin/users/{person.login}", {"login": login})
        person.login = login

    async def fetch(self, branch):
        """Returns the tip to which the server has moved a branch."""
        tip = (await self.git.branches(self.team.ada))[branch]
        require(tip != self.model.tips[branch], f"{branch} must have moved")
        await self.git.fetch(self.team.ada, tip, self.model.tips.values())
        return tip

    async def merge(self, person, method):
        """Returns whether the request has landed. The oracle judges that before the model does."""
        model = self.model
        request = self.request
        base, head = self.tips
        judgment = model.judge(request, person, method)
        may = model.may_merge_into(person, self.base)
        is_possible = may and not judgment.surely
        is_possible = is_possible and (method != "rebase" or self.rebases(base, head))
        must = is_possible and not judgment.possibly
        path = f"pulls/{request.number}/merge"
        answer = await self.send(person, "PUT", path, {"merge_method": method}, must=must, may=True)
        if not answer:
            if judgment.surely or is_possible:
                self.counts.update(f"refused: {each}" for each in judgment.situations)
            return False

        landed = await self.fetch(self.base)
        require(landed == answer.json["sha"], "a merge answers with the base's new tip")
        await self.note_landing(person, method, landed, judgment)
        require(may and not judgment.surely, f"PUT {path} must be refused")
        return True

    async def note_landing(self, person, method, landed, judgment):
        """Checks the merge of the present request, and applies it to the model."""
        model = self.model
        request = self.request
        base, head = self.tips
        is_protected = self.base in model.rules
        is_reviewed = is_protected and await self._check_approvers(person, landed)
        self.check_landed(method, base, head, landed)
        self.counts[f"landed: {method}" if is_protected else "landed: no rule"] += 1
        self.counts.update(f"landed: {each}" for each in judgment.situations)
        if len(self.git.merge_bases(base, head)) > 1:
            self.counts["landed: several merge bases"] += 1
        model.note_write(request)
        model.move(request.base, landed, person, is_reviewed=is_reviewed)
        request.state = "merged"

    async def _check_approvers(self, merger, landed):
        """Gives the oracle each approver who has counted. Returns whether they were enough."""
        model = self.model
        request = self.request
        row = await self._row_of_the_merge()
        rule = model.rules[self.base]
        is_enough = len(row["approvers"]) >= rule.approvals
        require(is_enough or merger.is_among(rule.skip_review), "a merge has enough approvers")

        old = model.tips[self.base]
        base_tips = [move.new for move in model.moves[self.base] if move.new]
        approvals = {each.by.login: each for each in request.verdicts if each.approves}
        for login in row["approvers"]:
            require(login in approvals, f"{login} has counted, and has approved")
            approval = approvals[login]
            oracle.check_result(self.git, approval.reading, old, landed)
            oracle.check_history(self.git, approval.reading, old, landed)
            moves = model.moves[request.head]
            oracle.check_second_person(self.git, approval.by, request, moves, base_tips)
            self.counts["oracle: approvals checked"] += 1

        approvers = [approvals[login].by for login in row["approvers"]]
        has_owner = any(each.is_lead or each.role == "admin" for each in approvers)
        needs_owner = rule.code_owners and not merger.is_among(rule.skip_review)
        if needs_owner and not has_owner and model.changes_owned(request, with_commits=False):
            moves = model.moves[request.head]
            oracle.check_own_commits(self.git, request.author, moves, base_tips, is_owned)
            self.counts["oracle: own commits checked"] += 1
        return row["finding"] == "reviewed"

    async def _row_of_the_merge(self):
        number = self.request.number
        merged_at = (await self.team.ada.get(f"pulls/{number}"))["merged_at"]
        first = path = f"/repos/{WEB}/reviews?branch={self.base}&from={merged_at}"
        while True:
            page = await self.team.ada.get(path)
            for row in page["rows"]:
                if row["request"] == number:
                    return row
            require(page["next"], "the report has a row for each merge")
            path = f"{first}&cursor={page['next']}"

    def rebases(self, base, head):
        tip = self.git.rebased(base, head)
        return tip not in (None, base) and self.git.tree(tip) == self.git.merged(base, head)

    def check_landed(self, method, base, head, landed):
        git = self.git
        require(git.tree(landed) == git.merged(base, head), "every method gives git's own tree")
        if method == "rebase":
            require(git.contains(landed, base), "a rebase keeps the base's commits")
            require(not git.between(base, landed, "--merges"), "a rebase lands no merge commit")
        else:
            parents = [base, head] if method == "merge" else [base]
            require(git.parents(landed) == parents, f"the parents of a {method} are {parents}")

    async def read(self, person):
        """Returns what the request shows this person now, and checks that this is git's diff."""
        self.readings.pop((self.request, person), None)
        base, head = self.tips
        path = f"pulls/{self.request.number}"
        if person.is_disabled:  # the node must not take this for a reading by the admin
            files = await self.team.ada.get(f"{path}/files?per_page=100&names_only=1")
        else:
            files = await self.apis[person].get(f"{path}/files?per_page=100")
        commits = await self.team.ada.get(f"{path}/commits?per_page=100")
        fork = self.git.merge_bases(base, head)[0]
        shown = sorted((each["additions"], each["deletions"]) for each in files)
        lines = self.git.git("diff", "--numstat", "--find-renames", fork, head).splitlines()
        counted = sorted(tuple(map(int, line.split()[:2])) for line in lines)
        require(shown == counted, f"the request shows the diff from {fork} to {head}")
        return Reading(head, files, [each["sha"] for each in commits], fork)

    async def check(self):
        """No branch has moved in another way, and the request shows what the model expects."""
        refs = await self.git.refs(self.team.ada)
        branches = branches_among(refs)
        if self.queue:
            await self.queue.check()
            branches = {
                name: tip for name, tip in branches.items() if not name.startswith(CANDIDATES)
            }
        require(branches == self.model.tips, f"the branches are {self.model.tips}, not {branches}")
        for branch in self.model.rules:
            if branch in branches and any(tag.endswith(branch) for tag in self.tags):
                await oracle.check_name(self.git, self.team.ada, refs, branch, branches[branch])
                self.counts["tag: beside a protected branch"] += 1
        request = self.request
        if request is None:
            return
        viewer = self.random.choice([each for each in self.model.people if not each.is_disabled])
        shown = await self.apis[viewer].get(f"pulls/{request.number}")
        state = "merged" if shown["merged"] else shown["state"]
        require(state == request.state, f"#{request.number} is {request.state}, not {state}")
        require(shown["base"]["ref"] == self.base, f"the base of #{request.number} is {self.base}")
        if state == "open":
            surely, possibly, _ = self.model.judge(request, viewer)
            unmet = shown["unmet_requirements"]
            require(
                surely <= {each["kind"] for each in unmet} <= possibly,
                f"#{request.number} lacks {sorted(surely)} for {viewer.login}, but shows {unmet}",
            )
