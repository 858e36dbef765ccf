"""A path's only owner, and a repository's only admin, are exempt only for their own commits."""

import pytest

from tests.support.code_owners import furnish
from tests.support.github import WEB
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

NEEDS_ADMIN = "an admin for prod/"


@pytest.fixture
async def t(tmp_path):
    """Dave is the only owner of ``prod``, and Ada is the only admin."""
    async with team(tmp_path) as made:
        await furnish(made)
        yield made


async def branch(t, by, name, start="main"):
    await by("POST", "git/refs", {"ref": f"refs/heads/{name}", "sha": await t.tip(start)})


async def propose(by, head, base="main"):
    body = {"title": "Change", "head": head, "base": base}
    return (await by("POST", "pulls", body, 201)).json["number"]


async def test_the_owner_lands_their_own_commits_after_somebody_has_updated_the_branch(t):
    await branch(t, t.dave, "topic")
    await t.write("topic", "prod/own", "1\n", t.dave)
    number = await propose(t.dave, "topic")
    await t.land(await t.propose("other"))
    await t.bob("PUT", f"pulls/{number}/update-branch", {})
    await t.land(number)


@pytest.mark.parametrize("when", ["before it is opened", "while it is open", "while it is closed"])
async def test_a_push_to_the_owners_pull_request_needs_an_admin(t, when):
    await branch(t, t.dave, "topic")
    await t.write("topic", "typo", "1\n", t.dave)
    if when == "before it is opened":
        await t.write("topic", "prod/unseen", "1\n")
    number = await propose(t.dave, "topic")
    if when == "while it is closed":
        await t.dave("PATCH", f"pulls/{number}", {"state": "closed"})
        await t.dave("DELETE", "git/refs/heads/topic", None, 204)
        await t.branch("topic")
    if when != "before it is opened":
        await t.write("topic", "prod/unseen", "1\n")
    if when == "while it is closed":
        await t.bob("PATCH", f"pulls/{number}", {"state": "open"})

    assert NEEDS_ADMIN in str((await t.bob.get(f"pulls/{number}"))["unmet_requirements"])
    await t.review(number)
    assert NEEDS_ADMIN in await t.refusal(number)
    await t.review(number, by=t.ada)
    await t.merge(number)


async def test_a_push_to_the_only_admins_pull_request_cannot_remove_the_owners(t):
    await branch(t, t.ada, "topic")
    await t.write("topic", "typo", "1\n", t.ada)
    await t.site.edit({WEB: {"grants": {"dave": "read"}}})
    number = await propose(t.ada, "topic")
    await t.write("topic", "prod/unseen", "1\n")
    await t.review(number)
    assert "push the commits to a new branch" in await t.refusal(number)

    await branch(t, t.ada, "adopted", "topic")
    await t.land(await propose(t.ada, "adopted"))


async def test_a_merge_into_the_owners_branch_is_not_their_own_commit(t):
    await t.branch("develop")
    await t.site.edit({WEB: {"protect": {"refs/heads/develop": {"approvals": 1}}}})
    await t.land(await t.propose("harmless", base="develop"))
    promotion = await propose(t.dave, "develop")
    await t.land(await t.propose("topic", "prod/unseen", base="develop"))
    await t.review(promotion)
    assert NEEDS_ADMIN in await t.refusal(promotion)
