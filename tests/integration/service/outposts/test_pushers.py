"""An outpost sends several pushes home as one, and none of their pushers can approve them."""

import pytest

from tests.support.github import WEB
from tests.support.in_process.outposts import MAIN, world
from tests.support.pulls import Team


@pytest.mark.long
async def test_pushes_that_an_outpost_sends_as_one_keep_their_pushers(tmp_path):
    async with world(tmp_path) as w:
        await w.site.edit({WEB: {"protect": {MAIN: {"approvals": 1}}}})
        await w.add_outpost()
        ada = await w.clone("ada", w.leader())
        bob = await w.clone("bob", w.leader())
        with w.paused():
            await ada.commit("unread")
            await ada.push("HEAD:topic")
            await bob.git("pull", "origin", "topic")
            await bob.commit("more")
            await bob.push("HEAD:topic")
        await w.equal()
        t = Team(w.site, w.tokens)
        await t.review(await t.open("topic"), by=t.ada)
        assert "ada has pushed to topic" in await t.refusal(1)
