"""A candidate's message must not tell CI to skip the build that the queue waits for."""

import pytest

from tests.support.github import file
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import team

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]

TYPED = "Fix [a] typo [skip ci] [CI SKIP] [no ci]"
BUILT = "Fix [a] typo (skip ci) (CI SKIP) (no ci)"


async def test_only_a_new_candidate_loses_the_marks(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        queue = Queue(t)

        async def ready(name):
            await t.branch(name)
            await t.bob("PUT", f"contents/{name}", file("1", branch=name) | {"message": TYPED})
            await queue.report(await t.tip(name))
            number = await t.open(name, title=TYPED)
            await t.review(number)
            return number

        async def message_of(commit):
            return (await t.bob.get(f"git/commits/{commit}"))["message"]

        assert TYPED in await message_of((await t.merge(await ready("direct"), "squash"))["sha"])
        number = await ready("fast-forward")
        await queue.ask(number, "rebase")
        assert (await queue.landed(number)).commit == await t.tip("fast-forward")

        numbers = {method: await ready(method) for method in ("merge", "squash", "rebase")}
        for method, number in numbers.items():
            await queue.ask(number, method)
            commit = (await queue.candidate(number)).commit
            assert BUILT in await message_of(commit)
            assert "[skip ci]" not in await message_of(commit)
            await queue.report(commit)
            assert (await queue.landed(number)).commit == commit
