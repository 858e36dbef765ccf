"""An approval covers what its author could read, and no more."""

import asyncio

import pytest

from tests.support.github import WEB
from tests.support.in_process.terminal import terminal
from tests.support.pulls import team, text
from tests.support.values.git import git

pytestmark = pytest.mark.usefixtures("unpaced_queries")

UNSEEN_COMMITS = "the commits have files that were not there when carol approved"


class Clone:
    """Bob's working copy."""

    def __init__(self, path):
        self.path = path

    async def __call__(self, *words):
        return (await asyncio.to_thread(git, "-C", self.path, *words)).strip()

    async def commit(self, **files):
        for name, content in files.items():
            if content is None:
                (self.path / name).unlink()
            else:
                (self.path / name).write_text(content)
        await self("add", "--all")
        await self("commit", "--message", "Work")

    async def push(self):
        await self("push", "--force", "origin", "topic")

    async def rebase(self):
        await self("pull", "--rebase", "origin", "main")
        await self.push()


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.protect(approvals=1, skip_review=["ada"])
        yield made


@pytest.fixture
async def clone(t, tmp_path, capsys):
    async with terminal(t.site, capsys) as shell:
        made = Clone(tmp_path / "bob")
        made.path.mkdir()
        await made("clone", shell.remote(WEB, t.tokens["bob"]), ".")
        await made("switch", "--create", "topic")
        yield made


async def move_on_main(t, old, new):
    blob = {"mode": "100644", "type": "blob"}
    tree = [{"path": old, "sha": None, **blob}, {"path": new, "content": text(), **blob}]
    tip = await t.tip()
    base_tree = (await t.ada.get(f"git/commits/{tip}"))["tree"]["sha"]
    made = await t.ada.create("trees", base_tree=base_tree, tree=tree)
    commit = await t.ada.create("commits", message="Move", tree=made, parents=[tip])
    await t.ada("PATCH", "git/refs/heads/main", {"sha": commit})


@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_a_merge_does_not_follow_a_rename_that_the_diff_has_not_shown(t, method):
    number = await t.propose("topic", "text", text(l5="ours"))
    await move_on_main(t, "text", "production")
    await t.review(number)
    assert "update the branch, and ask for a new review" in await t.refusal(number, method)
    assert (await t.rita.get(f"pulls/{number}"))["review_decision"] == "review_required"

    await t.bob("PUT", f"pulls/{number}/update-branch", {}, 202)
    assert "a path that carol has not seen" in await t.refusal(number, method)
    (listed,) = await t.carol.get(f"pulls/{number}/files")
    assert listed["filename"] == "production"
    await t.land(number, "squash")


async def test_the_copies_of_a_rebase_do_not_follow_a_rename_either(t, clone):
    await clone.commit(text=text(l5="ours"), other="1\n")
    await clone.commit(text=text())
    await clone.push()
    await move_on_main(t, "text", "production")
    await t.review(await t.open("topic"))
    assert UNSEEN_COMMITS in await t.refusal(1, "rebase")
    await t.merge(1)


@pytest.mark.parametrize("path", ["unseen", "text"])
async def test_later_commits_that_cancel_each_other_can_only_be_squashed(t, clone, path):
    await clone.commit(text=text(l5="ours"))
    await clone.push()
    await t.review(await t.open("topic"))
    await clone.commit(**{path: "Nobody has read this.\n"})
    await clone("revert", "--no-edit", "HEAD")
    await clone.push()
    assert UNSEEN_COMMITS in await t.refusal(1, "merge")
    assert UNSEEN_COMMITS in await t.refusal(1, "rebase")
    await t.merge(1, "squash")


async def test_a_merge_commit_cannot_bring_another_history_in(t, clone):
    await clone.commit(text=text(l5="ours"))
    await clone.push()
    await t.review(await t.open("topic"))
    await clone("switch", "--orphan", "side")
    await clone.commit(unseen="1\n")
    await clone("switch", "topic")
    await clone("merge", "--strategy=ours", "--allow-unrelated-histories", "--no-edit", "side")
    await clone.push()
    assert UNSEEN_COMMITS in await t.refusal(1)
    await t.land(1)


async def test_a_merge_commit_cannot_hide_a_version_of_a_file(t, clone):
    await clone.commit(text=text(l5="ours"))
    await clone.push()
    await t.review(await t.open("topic"))
    await t.write("main", "text", text(l35="theirs"), by=t.ada)
    await clone("pull", "--no-rebase", "--no-commit", "origin", "main")
    await clone.commit(text=text(l5="ours", l20="unseen", l35="theirs"))
    await clone.commit(text=text(l5="ours", l35="theirs"))
    await clone.push()
    assert UNSEEN_COMMITS in await t.refusal(1)


@pytest.mark.parametrize("method", ["merge", "rebase"])
@pytest.mark.parametrize("way", ["rebase", "squash", "update", "none"])
async def test_an_approval_survives_what_only_repeats_its_commits(t, clone, way, method):
    await clone.commit(text=text(l5="first"), draft="1\n")
    await clone.commit(text=text(l5="second"), draft=None)
    await clone.commit(text=text(l5="second", l10="third"))
    await clone.push()
    await t.review(await t.open("topic"))
    await t.write("main", "text", text(l35="theirs"), by=t.ada)
    if way == "squash":
        await clone("reset", "--soft", "HEAD~3")
        await clone.commit()
    if way == "update":
        await t.bob("PUT", "pulls/1/update-branch", {}, 202)
    elif way != "none":
        await clone.rebase()
    await t.write("main", "text", text(l30="later", l35="theirs"), by=t.ada)
    await t.merge(1, method)


async def stacked(t):
    """Returns the head of a request into ``side``, which has a file that ``main`` lacks."""
    await t.branch("side")
    await t.write("side", "unread", "1\n")
    await t.propose("topic", base="side")
    return await t.tip("topic")


@pytest.mark.parametrize("hides_the_change", [False, True])
async def test_naming_a_commit_does_not_approve_what_a_new_base_has_added(t, hides_the_change):
    head = await stacked(t)
    if hides_the_change:
        await t.bob("PATCH", "git/refs/heads/side", {"sha": await t.tip(), "force": True})
    await t.bob("PATCH", "pulls/1", {"base": "main"})
    await t.review(1, commit_id=head)
    assert "carol has approved a merge into side, and must review again" in await t.refusal(1)
    await t.review(1, commit_id=head)
    await t.merge(1)


async def test_a_second_approval_does_not_cover_a_second_change_of_the_base(t):
    await t.branch("lowest")
    await t.write("lowest", "unread", "1\n")
    await t.branch("side", "lowest")
    await t.write("side", "more", "1\n")
    await t.propose("topic", base="side")
    head = await t.tip("topic")
    for base in ("lowest", "main"):
        await t.bob("PATCH", "pulls/1", {"base": base})
        await t.review(1, commit_id=head)
    assert "carol has approved a merge into lowest" in await t.refusal(1)


async def test_an_automatic_new_base_adds_nothing_to_an_approval_either(t):
    head = await stacked(t)
    await t.bob("PATCH", "git/refs/heads/side", {"sha": await t.tip(), "force": True})
    await t.write("side", "harmless", "1\n")
    await t.land(await t.open("side"))
    await t.bob("DELETE", "git/refs/heads/side", None, 204)
    await t.review(1, commit_id=head)
    assert "carol has approved a merge into side" in await t.refusal(1)


async def test_a_new_base_that_adds_nothing_needs_no_second_approval(t):
    head = await stacked(t)
    await t.land(await t.open("side"))
    await t.bob("DELETE", "git/refs/heads/side", None, 204)
    await t.review(1, commit_id=head)
    await t.merge(1)


async def test_approving_again_after_a_change_of_the_base_counts(t):
    await t.branch("side")
    await t.write("side", "unread", "1\n")
    number = await t.propose("stacked", base="side")
    head = await t.tip("stacked")
    await t.review(number, commit_id=head)
    await t.bob("PATCH", f"pulls/{number}", {"base": "main"})
    await t.refusal(number)
    await t.review(number, commit_id=head)
    await t.merge(number)
