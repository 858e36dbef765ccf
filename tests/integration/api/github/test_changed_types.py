"""The diff of a file that becomes a symbolic link or a submodule."""

import pytest

from tests.integration.api.web.pull_helpers import browser
from tests.support.github import WEB
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REMOVED = "@@ -1 +0,0 @@\n-before\n"
LINK = "@@ -0,0 +1 @@\n+target\n\\ No newline at end of file"


async def test_the_patch_removes_the_file_and_adds_what_replaces_it(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(approvals=None)
        files = dict.fromkeys(("link", "module", "plain"), "before\n")
        base = await t.site.commit(WEB, files | {"empty": ""})
        more = b"M 120000 inline %b\ndata 6\ntarget\n"
        more = more % b"link" + more % b"empty" + b"M 160000 %b module\n" % (b"1" * 40)
        await t.site.commit(WEB, {"plain": "target"}, branch="topic", onto=base, more=more)
        number = await t.open("topic")

        listed = await t.bob.get(f"pulls/{number}/files")
        assert {each["filename"]: each["patch"] for each in listed} == {
            "empty": LINK,
            "link": REMOVED + LINK,
            "module": f"{REMOVED}@@ -0,0 +1 @@\n+Subproject commit {'1' * 40}",
            "plain": "@@ -1 +1 @@\n-before\n+target\n\\ No newline at end of file",
        }
        page = await (await browser(t, "bob")).reads(f"/{WEB}/pull/{number}/files")
        assert page.count("before") == 3

        comment = {"path": "link", "position": 3, "body": "Why?", "commit_id": await t.tip("topic")}
        made = (await t.carol("POST", f"pulls/{number}/comments", comment, 201)).json
        assert (made["side"], made["line"]) == ("RIGHT", 1)
