"""Checks that no open pull request waits for nobody. It reads only the pages.

- The pull request's page names a person, a group or CI.
- The pull request is on the list of somebody who can act, unless it is a draft, an automatic merge
  waits for CI, or its author has marked it as done.
- Whoever the page names finds it on their list, with the same exceptions for the author.

The check has its own random numbers, so it does not change which steps a seed takes.
"""

import random
import re

from tests.stateful.pulls.model import GROUP
from tests.stateful.pulls.oracle import require
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.waiting import until

SHARE = 0.15
"""How often the check follows a step."""
TRIES = 10

_INCOMPLETE = "pull requests may be missing"
_NAMED = re.compile(r"Waiting for (\S+?) ?: ")


class Waiting:
    def __init__(self, scenario, marks, seed):
        self.s = scenario
        self.marks = marks
        self.random = random.Random(f"waiting {seed}")

    async def check(self):
        s = self.s
        requests = s.model.open_requests()
        if not requests or self.random.random() >= SHARE:
            return
        # The cluster asks the code owners some time after a push.
        await until(lambda: not s.team.site.service.pulls.owners._pushed)
        lists = {
            person: await self._list_of(name)
            for name, person in s.people.items()
            if not person.is_disabled
        }
        for request in requests:
            listing = {person for person, numbers in lists.items() if request.number in numbers}
            if listing and request is not s.request:
                continue
            await self._check_page(request, listing)
        s.counts["waiting: checked"] += 1

    async def _list_of(self, name):
        """On a busy machine, the page may say that it is incomplete, and offer another try."""
        for _ in range(TRIES):
            page = await visit(self.s.team, name, "/-/pulls")
            if _INCOMPLETE not in page.words:
                break
        require(_INCOMPLETE not in page.words, f"the list of {name} becomes complete")
        waiting = page.html.partition('id="own"')[0]
        return set(map(int, re.findall(rf'href="/{WEB}/pull/(\d+)"', waiting)))

    async def _check_page(self, request, listing):
        s = self.s
        number = request.number
        page = await visit(s.team, "ada", f"/{WEB}/pull/{number}")
        named = {s.admin.login if each == "you" else each for each in _NAMED.findall(page.words)}
        require(named, f"#{number} waits for nobody")

        if "CI" in named:
            shown = await s.team.ada.get(f"pulls/{number}")
            require(shown["auto_merge"], f"#{number} waits for CI only with an automatic merge")
            return
        author = request.author
        is_put_off = request.is_draft or author in self.marks.heads.get(request, ())
        if is_put_off and named == {author.login} and author.may_write:
            return
        can_act = listing if author.may_write else listing - {author}
        require(can_act, f"#{number} is on the list of nobody who can act")
        for person in s.model.people:
            if person.login in named:
                require(person in listing, f"#{number} names {person.login}, whose list lacks it")
        if GROUP in named:
            require(any(each.is_lead for each in listing), f"no member of {GROUP} has #{number}")
