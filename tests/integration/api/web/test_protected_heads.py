"""A pull request from a protected branch gets no advice that needs a push to that branch."""

import pytest

from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team, text

PULL = f"/{WEB}/pull/1"


@pytest.fixture
async def t(tmp_path):
    """``develop`` has changed line 5, and ``main`` has a fix of its own."""
    async with team(tmp_path) as made:
        await made.branch("develop")
        await made.write("develop", "text", text(l5="feature"))
        await made.open("develop")
        await made.land(await made.propose("fix"))
        await made.protect(approvals=1, strict=True)
        yield made


async def protect_develop(t, **rule):
    await t.site.edit({WEB: {"protect": {"refs/heads/develop": rule}}})


async def test_only_those_who_may_push_are_offered_an_update(t):
    for rule in {"push": ["admin"]}, {"push": ["write"], "approvals": 1, "skip_review": ["ada"]}:
        await protect_develop(t, **rule)
        page = await visit(t, "bob", PULL)
        assert "but is protected: use the merge queue" in page.words
        assert "Update branch" not in page.labels
        assert "Update branch" in (await visit(t, "ada", PULL)).labels
    assert "update it" in (await visit(t, "rita", PULL)).words


async def test_a_conflict_is_resolved_on_a_copy(t):
    await protect_develop(t, approvals=1)
    await t.land(await t.propose("hotfix", "text", text(l5="hotfix")))
    assert "develop is protected, so do that on a copy" in await t.refusal(1)
    page = await visit(t, "bob", PULL)
    assert "git switch --no-track -c resolve-1 origin/develop" in page.words
