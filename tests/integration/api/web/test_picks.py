"""Merged pull requests and commits are reverted, or copied to another branch, in the web UI."""

import asyncio
import re
import shlex
from html import unescape

import pytest

from node.service.workers.pool import Workers
from tests.support.github import WEB
from tests.support.in_process.clone import Clone
from tests.support.merge_queue import STRICT, Queue
from tests.support.page_forms import visit
from tests.support.pulls import team, text

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PULL = f"/{WEB}/pull/1"
COPY = "Copy to another branch"
CREATE = "Create pull request"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


async def merged(t, method="squash"):
    """Lands pull request 1, with two commits. The branch ``stable`` does not get it."""
    await t.branch("stable")
    await t.write("stable", "version", "1.0\n")
    await t.propose("fix", "text", text(l1="fix"))
    await t.write("fix", "more", "1\n")
    return await t.land(1, method)


async def files(t, branch):
    return {each["path"]: each["sha"] for each in await t.ada.get(f"contents?ref={branch}")}


async def copy_form(t, name, base="stable"):
    return await visit(t, name, f"{PULL}/copy?base={base}")


@pytest.mark.parametrize("method", ["merge", "squash", "rebase"])
async def test_a_pull_request_is_copied_and_reverted_and_shows_both(t, method):
    before = await files(t, "main")
    commit = await merged(t, method)
    after = await files(t, "main")
    await (await copy_form(t, "dave")).press(CREATE)
    assert (await t.ada.get("pulls/2"))["head"]["ref"] == "copy-1-to-stable"
    await t.merge(2)
    assert await files(t, "stable") == await files(t, "stable") | after
    assert "stable already has this change" in (await copy_form(t, "dave")).words

    form = await (await visit(t, "dave", PULL)).press("Revert")
    form.type("body", "It broke the build.")
    await form.press(CREATE)
    revert = await t.ada.get("pulls/3")
    assert revert["title"] == 'Revert "Add fix"'
    assert revert["body"] == "Reverts #1.\n\nIt broke the build."
    assert "#3 already proposes this" in (await visit(t, "bob", f"{PULL}/revert")).words
    await t.land(3, "squash")
    assert await files(t, "main") == before

    original = await visit(t, "rita", PULL)
    assert "Copied to stable by pull request #2" in original.words
    assert "Reverted on main by pull request #3" in original.words
    assert "Reverted on main" in (await visit(t, "rita", f"/{WEB}/commit/{commit}")).words
    again = await visit(t, "dave", f"{PULL}/revert")
    assert "already reverted on main" in again.words
    assert CREATE not in again.labels


async def test_a_merge_from_the_queue_is_reverted_without_its_neighbour(t):
    await t.protect(**STRICT)
    queue = Queue(t)
    for number, name in enumerate(("first", "second"), 1):
        await queue.ready(name, content=name)
        await queue.ask(number, "merge")
    for number in (1, 2):
        await queue.report((await queue.candidate(number)).commit)
        await queue.landed(number)
    await (await visit(t, "dave", f"/{WEB}/pull/2/revert")).press(CREATE)
    assert list(await files(t, "revert-2")) == ["first", "text"]


async def test_whoever_asks_is_the_author_and_the_pusher_and_needs_a_second_person(t):
    await merged(t)
    await (await visit(t, "dave", f"{PULL}/revert")).press(CREATE)
    assert (await t.ada.get("pulls/2"))["user"]["login"] == "dave"
    await t.review(2, by=t.dave, status=422)
    assert "1 approving review is required" in await t.refusal(2)
    await t.review(2, by=t.bob)  # the original's author has pushed nothing here
    await t.merge(2)


async def test_a_reader_gets_a_proposal_and_no_branch(t):
    await merged(t)
    branches = await t.ada.get("branches")
    form = await (await visit(t, "rita", PULL)).press("Revert")
    pages = [await form.press(CREATE), await form.press(CREATE)]
    assert {each.address for each in pages} == {f"/{WEB}/pull/2"}
    assert await t.ada.get("branches") == branches
    assert "A revert on main is proposed by pull request #2" in (await visit(t, "bob", PULL)).words
    await t.land(2, "squash")
    assert list(await files(t, "main")) == ["text"]

    await t.write("stable", "text", text(l1="other"))
    push = "git push -o 'description=Copies #1.' origin HEAD:refs/for/stable/copy-1-to-stable"
    assert push in (await copy_form(t, "rita")).words
    await t.site.edit({WEB: {"proposals": "off"}})
    assert "Revert" not in (await visit(t, "rita", PULL)).labels


async def test_a_guest_cannot_copy_a_commit_that_is_not_published(t):
    await t.propose("topic")
    commit = await t.tip("topic")
    await t.branch("private")
    withheld = await t.write("private", "password", "1\n")
    await t.bob("DELETE", "git/refs/heads/private", status=204)
    await t.site.edit({WEB: {"public": True, "proposals": "accounts"}})
    t.tokens["eve"] = (await t.site.account("eve")).token
    form = await visit(t, "eve", f"/{WEB}/pull/of/{commit}/copy?base=main")
    fields = {**form.fields, "do": "open"}
    assert (await form.visitor.post(f"/{WEB}/pull/of/{withheld}/copy", fields)).status == 404
    assert (await form.press(CREATE)).address == f"/{WEB}/pull/2"


async def test_a_commit_is_reverted_on_the_branch_that_has_it_and_shows_that(t):
    await merged(t)
    commit = await t.tip("stable")
    address = f"/{WEB}/commit/{commit}"
    form = await (await visit(t, "dave", address)).press("Revert")
    assert form.fields["base"] == "stable"
    first, second = await asyncio.gather(form.press(CREATE), form.press(CREATE))
    third = await form.press(CREATE)
    assert first.address == second.address == third.address == f"/{WEB}/pull/2"
    assert len(await t.ada.get("branches")) == 4
    shown = await visit(t, "rita", address)
    assert "A revert on stable is proposed by pull request #2" in shown.words

    form.type("base", "main")
    assert "main does not have this change" in (await form.press("Check")).words


async def test_a_late_conflict_keeps_the_text_and_gives_commands_that_work(t, tmp_path):
    await merged(t, "merge")
    form = await copy_form(t, "dave")
    form.type("body", "Customers need it.")
    await t.write("stable", "text", text(l1="other"))
    refused = await form.press(CREATE)
    assert "Merge conflict: text" in refused.words
    assert refused.fields["body"] == "Customers need it."
    assert await t.ada.get("pulls") == []

    origin = Clone(tmp_path / "origin")
    for branch, tip in (await origin.branches(t.dave)).items():
        await origin.fetch(t.dave, tip)
        origin.git("update-ref", f"refs/heads/{branch}", tip)
    clone = Clone(tmp_path / "clone")
    clone.git("remote", "add", "origin", str(origin.folder))
    begin, push = map(unescape, re.findall(r"<pre>(git .*?)</pre>", refused.html, re.DOTALL))
    for line in begin.split("\n"):
        clone.git(*shlex.split(line)[1:], exit_codes=(0, 1))
    (clone.folder / "text").write_text("resolved\n")
    clone.git("add", "text")
    clone.git("-c", "core.editor=true", "cherry-pick", "--continue")
    clone.git(*shlex.split(push)[1:])
    changed = origin.git("diff", "--name-only", "stable", "copy-1-to-stable")
    assert changed.split() == ["more", "text"]


async def test_a_change_that_is_too_large_for_the_server_gets_commands(t, monkeypatch):
    commit = await merged(t)
    run = Workers.run

    async def exceeding(self, job, *more):
        return job.too_large() if getattr(job, "pick", None) else await run(self, job, *more)

    monkeypatch.setattr(Workers, "run", exceeding)
    page = await visit(t, "dave", f"{PULL}/revert")
    assert "too large for the server" in page.words
    assert f"git revert -m 1 {commit}" in page.words


async def test_an_archived_repository_takes_no_revert(t):
    await merged(t)
    form = await visit(t, "dave", f"{PULL}/revert")
    await t.site.edit({WEB: {"archived": True}})
    assert (await form.press(CREATE)).status >= 400
    assert await t.ada.get("pulls") == []
    assert "Revert" not in (await visit(t, "dave", PULL)).labels


async def test_visitors_and_unmerged_changes_get_no_buttons(t):
    await merged(t)
    await t.site.edit({WEB: {"public": True}})
    for address in (PULL, f"/{WEB}/commit/main"):
        assert COPY in (await visit(t, "dave", address)).labels
        assert COPY not in (await visit(t, "", address)).labels

    await t.propose("abandoned")
    commit = await t.tip("abandoned")
    await t.bob("DELETE", "git/refs/heads/abandoned", status=204)
    for address in (f"/{WEB}/pull/2", f"/{WEB}/commit/{commit}"):
        assert COPY not in (await visit(t, "dave", address)).labels
    assert (await visit(t, "dave", f"/{WEB}/pull/2/revert")).status == 404
