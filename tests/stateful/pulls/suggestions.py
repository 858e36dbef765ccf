"""Somebody suggests a change, somebody applies it, and then people approve and merge.

For the model, that is a push by whoever has applied it. So the oracle's promise must hold as after
any push. The first two seeds, with which the other bugs are planted, leave these steps out.
"""

import random

from node.common.ports.errors import EditRefused
from node.records.access.rules import AccessRefused
from node.records.pulls.errors import AlreadyWritten
from node.records.pulls.suggestions import Choice, digest_of
from tests.stateful.pulls.forms import Form, Thread
from tests.stateful.pulls.model import CODEOWNERS
from tests.stateful.pulls.oracle import require
from tests.stateful.pulls.steps.actions import get_approvals, give_verdict, try_to_merge

STEP = "apply_a_suggestion"
SHARE = 0.08
FAVORED_SHARE = 0.7


class Suggestions:
    def __init__(self, scenario, forms, seed, favored):
        self.s = scenario
        self.forms = forms
        self.random = random.Random(f"suggestions {seed}")
        self.share = FAVORED_SHARE if favored == STEP else SHARE if seed > 2 else 0
        self.count = 0

    async def take_a_step(self):
        s = self.s
        if self.random.random() >= self.share or s.request is None:
            return
        if s.request.state != "open" or not all(s.tips) or not s.git.merge_bases(*s.tips):
            return
        s.trace.append(STEP)
        suggested = await self._suggest()
        if suggested is None:
            return
        if self.random.random() < 0.5:
            await get_approvals(s)
        person = self.random.choice([s.request.author, *s.model.people])
        if not await self._apply(person, *suggested):
            return
        if self.random.random() < 0.7:
            await give_verdict(s, person, approves=True)
        await try_to_merge(s)

    async def _suggest(self):
        """Returns the thread, and the text for the first line of its file."""
        s = self.s
        head = s.tips[1]
        address = f"pulls/{s.request.number}"
        listed = await s.team.ada.get(f"{address}/files?names_only=1")
        names = {each["filename"] for each in listed} & s.git.files(head).keys()
        paths = [each for each in sorted(names - {CODEOWNERS}) if s.git.read(head, each)]
        if not paths:
            return None
        self.count += 1
        text = f"suggestion {self.count}\n"
        author = self.random.choice([each for each in s.model.people if not each.is_disabled])
        body = {"body": f"```suggestion\n{text}```", "commit_id": head, "path": paths[0], "line": 1}
        first = (await s.send(author, "POST", f"{address}/comments", body, must=True)).json["id"]
        s.model.note_write(s.request)
        thread = Thread(s.request, first, {first: author}, ("line", paths[0]))
        self.forms.threads.append(thread)
        return thread, text

    async def _apply(self, person, thread, text):
        """Returns whether the branch has moved."""
        s = self.s
        request = s.request
        head = s.tips[1]
        _, path = thread.subject
        _, line_end, rest = s.git.read(head, path).partition("\n")
        content = text.removesuffix("\n") + line_end + rest
        mode = s.git.files(head)[path][0][-3:]
        expected = s.git.commit([head], files={path: content}, mode=mode)
        may = s.model.may_push(person, request.head, expected)
        caller = await self.forms.caller(Form(f"suggestion-{self.count}", person, request, None))
        apply = self.forms.service.pulls.suggestions.apply
        choices = [Choice(thread.id, digest_of(text))]
        s.trace.append(f"  {person.login} applies {thread.id}")
        try:
            await apply(caller, request.number, choices)
        except (AccessRefused, EditRefused) as refused:
            require(not may, f"{person.login} may push, and so apply a suggestion: {refused}")
            s.counts["suggestion: refused"] += 1
            return False
        require(may, f"{person.login} may not push, and so not apply a suggestion")

        tip = await s.fetch(request.head)
        require(s.git.parents(tip) == [head], "a suggestion is one commit on the branch")
        require(s.git.tree(tip) == s.git.tree(expected), "a suggestion changes only its lines")
        s.model.note_write(request)
        s.model.move(request.head, tip, person)
        thread.resolution = True, person.login
        try:
            await apply(caller, request.number, choices)
        except AlreadyWritten:
            s.counts["suggestion: applied"] += 1
            return True
        return require(False, "a form applies a suggestion once")
