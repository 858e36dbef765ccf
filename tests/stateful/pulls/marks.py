"""Checks "Mark as done". People load a page, and mark it at once or after other steps.

- A mark takes the pull request off its person's list, and changes nobody else's.
- It is refused only if the page is outdated, and it writes only if the pull request was listed.
- It lasts through all other writes, and a later mention ends it.

These steps have their own random numbers, so they do not change which other steps a seed takes.
"""

import random
from typing import NamedTuple

from node.common.ports.errors import EditRefused
from node.protocol.model.names import RepositoryName
from node.records.pulls.people import present
from node.records.pulls.unanswered import Names
from node.service.pulls.writes import Caller
from node.service.read.reads import Consistency
from tests.stateful.pulls.model import Person, Request
from tests.stateful.pulls.oracle import require
from tests.support.github import WEB
from tests.support.waiting import until

SHARE = 0.2
"""How often one of these steps follows another step."""
FAVOR = "mark_as_done"
"""Even seeds take these steps. A run that favors this name takes them always."""


class Page(NamedTuple):
    person: Person
    request: Request
    seen: str
    """What its form sends."""
    shown: tuple
    """The head, the number of texts so far, and the reason that it gives."""


class Marks:
    def __init__(self, scenario, seed, favored):
        self.s = scenario
        self.share = 1 if favored == FAVOR else 0 if seed % 2 else SHARE
        self.random = random.Random(f"marks {seed}")
        self.service = scenario.team.site.service
        self.name = RepositoryName.parse(WEB)
        self.kept = None
        """A page that somebody has left open."""
        self.heads = {}
        """The head that each person has last marked, by request and person."""

    async def take_a_step(self):
        request = self.s.request
        if request and request.state == "open" and self.random.random() < self.share:
            # The cluster asks the code owners some time after a push, which changes their pages.
            await until(lambda: not self.service.pulls.owners._pushed)
            steps = self.mention, self.load, self.mark_now, self.mark_later, self.mark_too_late
            step = self.random.choice(steps)
            self.s.trace.append(step.__name__)
            await step(request)
        await self.check()

    async def mention(self, request):
        person = self.random.choice([each for each in self._enabled() if each is not self.s.admin])
        path = f"issues/{request.number}/comments"
        await self.s.send(self.s.admin, "POST", path, {"body": f"@{person.login}"}, must=True)
        self.s.model.note_write(request)
        require(person in await self._pages(request), f"a mention lists it for {person.login}")
        if person in self.heads.get(request, ()):
            self.s.counts["mark: ended by a mention"] += 1

    async def load(self, request):
        pages = list((await self._pages(request)).values())
        self.kept = self.random.choice(pages) if pages else None

    async def mark_now(self, request):
        if pages := list((await self._pages(request)).values()):
            await self._mark(self.random.choice(pages))

    async def mark_later(self, _request):
        if self.kept and not self.kept.person.is_disabled:
            await self._mark(self.kept)

    async def mark_too_late(self, request):
        await self.load(request)
        await self.mention(request)
        await self.mark_later(request)

    async def _mark(self, page):
        person, request = page.person, page.request
        self.s.trace.append(f"  {person.login} marks #{request.number} as done")
        before = await self._pages(request)
        now = before.get(person)
        attention = self.service.pulls.attention
        try:
            written = await attention.mark_as_done(
                await self._caller(person), request.number, page.seen
            )
        except EditRefused:
            require(now and now != page, "only the mark of an outdated page is refused")
            require(await self._pages(request) == before, "a refused mark changes nothing")
            self.s.counts["mark: refused"] += 1
            return
        require(bool(written.outcome) == bool(now), "a mark writes exactly if it ends something")
        if not now:
            return
        require(now.shown == page.shown, "a mark ends only what its page has shown")
        self.s.model.note_write(request)
        self.heads.setdefault(request, {})[person] = page.shown[0]
        self.s.counts["mark: written"] += 1

        after = await self._pages(request)
        require(person not in after, f"a mark takes it off the list of {person.login}")
        for other in (before.keys() | after.keys()) - {person}:
            # A declined request no longer counts as the author's answer to an earlier review.
            is_same = other is request.author or before.get(other) == after.get(other)
            require(is_same, f"a mark leaves the page of {other.login} as it is")

    async def check(self):
        access = self.service.access.state
        for request, heads in self.heads.items():
            _, stored = await self._read(request)
            found = sorted((present(access, each.login), each.head) for each in stored.pull.done)
            expected = sorted((person.login, head) for person, head in heads.items())
            require(found == expected, f"the marks are {expected}, not {found}")

    def _enabled(self):
        return [each for each in self.s.model.people if not each.is_disabled]

    async def _pages(self, request):
        """Returns the pages of the people for whom the request is waiting."""
        register, stored = await self._read(request)
        (found,) = await self.service.pulls.attention.unanswered(register, [stored])
        pages = {}
        for person in self._enabled():
            names = Names.of(self.service.access.state, person.login)
            if notice := found.notice_for(names):
                shown = stored.pull.head_oid, stored.pull.last_id, notice.reason
                pages[person] = Page(person, request, found.seen_by(names), shown)
        return pages

    async def _read(self, request):
        register = await self.service.reads.read(self.name, Consistency.LINEARIZABLE)
        return register, await self.service.pulls.reader.get(register, request.number)

    async def _caller(self, person):
        name = next(name for name, each in self.s.people.items() if each is person)
        by = await self.service.access.credential(self.s.team.tokens[name])
        return Caller(await self.service.access.resolve(self.name, by), by)
