"""An approval of a commit does not cover what a move of the base has added to the diff."""

import pytest

from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

MOVED = "main has moved, which has changed the diff, so carol must review again"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


async def commit_on(t, branch, parents, tree_of):
    tree = (await t.bob.get(f"git/commits/{tree_of}"))["tree"]["sha"]
    commit = await t.bob.create("commits", message="Merge", tree=tree, parents=parents)
    await t.bob("PATCH", f"git/refs/heads/{branch}", {"sha": commit})
    return commit


async def listed(t, number):
    return [each["filename"] for each in await t.carol.get(f"pulls/{number}/files")]


@pytest.mark.parametrize("base", ["main", "side"])
async def test_a_branch_cannot_undo_a_fix_that_has_landed_since_it_was_read(t, base):
    await t.branch("side")
    topic = await t.propose("topic", base=base)
    fix = await t.propose("fix", content="Safe now\n")
    harmless = await t.tip("topic")
    head = await commit_on(t, "topic", [harmless, await t.tip("fix")], harmless)
    assert await listed(t, topic) == ["topic"]

    await t.land(fix)
    await t.bob("PATCH", f"pulls/{topic}", {"base": "main"})
    await t.review(topic, commit_id=head)
    assert MOVED in await t.refusal(topic)

    assert await listed(t, topic) == ["fix", "topic"]
    await t.review(topic, commit_id=head)
    await t.merge(topic)


async def test_a_diff_that_was_smaller_only_for_a_while_is_found(t):
    start = await t.tip()
    added = await t.propose("added")
    await t.branch("undone", "added")
    undone = await commit_on(t, "undone", [await t.tip("added")], start)
    await t.branch("topic", "added")
    own = await t.write("topic", "topic", "1\n")
    head = await commit_on(t, "topic", [own, undone], own)
    topic = await t.open("topic")

    await t.land(added)
    assert await listed(t, topic) == ["topic"]
    await t.land(await t.open("undone"))
    await t.review(topic, commit_id=head)
    assert MOVED in await t.refusal(topic)


async def test_a_base_that_takes_a_part_of_the_change_needs_no_second_approval(t):
    part = await t.propose("part")
    topic = await t.propose("topic", base="part")
    await t.bob("PATCH", f"pulls/{topic}", {"base": "main"})
    head = await t.write("topic", "more", "1\n")
    await t.land(part)
    await t.review(topic, commit_id=head)
    await t.merge(topic)


async def test_a_stacked_request_that_rewrites_its_base_needs_no_second_approval(t):
    lower = await t.propose("lower")
    upper = await t.propose("upper", "lower", "2\n", base="lower")
    await t.land(lower)
    await t.bob("DELETE", "git/refs/heads/lower", None, 204)
    await t.review(upper, commit_id=await t.tip("upper"))
    await t.merge(upper)


async def test_an_updated_branch_is_not_compared_with_the_tips_from_before_its_update(t):
    topic = await t.propose("topic")
    await t.land(await t.propose("first", "shared"))
    await t.bob("PUT", f"pulls/{topic}/update-branch", {})
    await t.land(await t.propose("second", "shared", "2\n"))
    await t.review(topic, commit_id=await t.tip("topic"))
    await t.merge(topic)
