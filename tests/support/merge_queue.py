"""Asks for a team's automatic merges through the service, and plays their CI."""

import asyncio
from types import SimpleNamespace

from node.protocol.model.candidate_refs import CANDIDATE_PREFIX
from node.protocol.model.names import RepositoryName
from node.service.pulls.merging import MergeOptions
from node.service.pulls.writes import Caller
from node.service.read.reads import Consistency
from tests.support.github import WEB
from tests.support.waiting import until

STRICT = {"approvals": 1, "statuses": ["ci"], "strict": True}


class Queue:
    """Bob asks, and Dave reports. ``service`` is that of the node that is asked."""

    def __init__(self, t, service=None, name=WEB):
        self.t = t
        self.service = service or t.site.service
        self.name = name

    async def caller(self, who="bob"):
        """``who`` is an account of the team, or a token."""
        access = self.service.access
        by = await access.credential(self.t.tokens.get(who, who))
        return Caller(await access.resolve(RepositoryName.parse(self.name), by), by)

    async def register(self):
        name = (await self.caller("ada")).name
        return await self.service.reads.read(name, Consistency.LINEARIZABLE)

    async def pull(self, number):
        return (await self.service.pulls.reader.get(await self.register(), number)).pull

    async def progress(self, number):
        register = await self.register()
        stored = await self.service.pulls.reader.get(register, number)
        return await self.service.pulls.auto_merges.describe(register, stored.pull)

    async def branches(self):
        return [ref for ref in (await self.register()).refs if ref.startswith(CANDIDATE_PREFIX)]

    async def report(self, commit, state="success", **more):
        await self.t.dave("POST", f"statuses/{commit}", {"context": "ci", "state": state, **more})

    async def ready(self, head, path=None, content="1\n"):
        """Returns the number of a new pull request that is approved, and has passed."""
        number = await self.t.propose(head, path, content)
        await self.t.review(number)
        await self.report(await self.t.tip(head))
        return number

    async def ask(self, number, method="squash", who="bob", **options):
        asking = MergeOptions(method, **options)
        await self.service.pulls.auto_merges.ask(await self.caller(who), number, asking)

    async def cancel(self, number, who="bob"):
        await self.service.pulls.auto_merges.cancel(await self.caller(who), number)

    async def once(self, number, condition):
        """Waits until the record meets the condition, and returns it."""
        async with asyncio.timeout(30):
            while not condition(pull := await self.pull(number)):  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        return pull

    async def candidate(self, number, on=None):
        """Waits for a candidate, which is on the commit ``on`` if that is given."""

        def has_one(pull):
            found = pull.intent and pull.intent.candidate
            return found and on in (None, found.parent)

        return (await self.once(number, has_one)).intent.candidate

    async def landed(self, number):
        return (await self.once(number, lambda pull: pull.evidence)).evidence

    async def ended(self, number):
        pull = await self.once(number, lambda pull: pull.intent is None)
        assert pull.evidence is None
        return pull.departures[-1]

    async def idle(self):
        """Waits until this node's job has found nothing more to do."""
        runner = self.service.pulls.queue
        register = await self.register()
        runner.on_change(register.repository, SimpleNamespace(register=register))
        await until(lambda: not runner._queue._due and not runner._queue._running)
