"""Stalls one request at a chosen step, while everything else goes on."""

import asyncio


class Stall:
    """Holds the first caller of ``hold`` until ``resume`` is set."""

    def __init__(self):
        self.reached = asyncio.Event()
        self.resume = asyncio.Event()

    async def hold(self):
        if not self.reached.is_set():
            self.reached.set()
            await self.resume.wait()

    def before(self, monkeypatch, owner, method):
        original = getattr(owner, method)

        async def stalling(*arguments, **options):
            await self.hold()
            return await original(*arguments, **options)

        monkeypatch.setattr(owner, method, stalling)

    async def wait(self):
        """Fails if no request reaches the step."""
        await asyncio.wait_for(self.reached.wait(), 30)
