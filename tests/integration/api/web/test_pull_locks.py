"""The merge box announces a lock that would stop the merge."""

import json

from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team

LOGO = "logo.psd"


async def test_the_box_names_a_lock_only_if_the_merge_would_be_refused(tmp_path):
    async with team(tmp_path) as t:
        await t.site.edit({WEB: {"protect": {"refs/heads/main": None}}})
        await t.write("main", LOGO, "first", t.ada)
        unrelated = await t.propose("unrelated")
        await t.write("main", LOGO, "second", t.ada)
        early = await t.propose("early", LOGO)
        body = json.dumps({"path": LOGO}).encode()
        locks = f"/{WEB}.git/info/lfs/locks"
        await t.ada("POST", locks, body, 201, content_type="application/vnd.git-lfs+json")
        await t.branch("hers")
        await t.write("hers", LOGO, "third", t.ada)
        hers = await t.open("hers")

        page = await visit(t, "bob", f"/{WEB}/pull/{early}")
        assert f"ada has locked {LOGO}" in page.words
        assert "Merge pull request" not in page.words
        assert (await t.bob.get(f"pulls/{early}"))["mergeable_state"] == "blocked"
        assert f"ada has locked {LOGO}" in await t.refusal(early)
        for viewer, number in (("ada", early), ("bob", unrelated), ("bob", hers)):
            page = await visit(t, viewer, f"/{WEB}/pull/{number}")
            assert "Ready to merge" in page.words
