"""Reviews after an import: who can approve an imported branch, and which code owners apply."""

import asyncio

import pytest

from tests.support.fakes.source_host import migration
from tests.support.github import WEB, Api
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, user
from tests.support.values.git import git

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]

PEOPLE = {name: user(name) for name in ("ada", "bob", "carol")}
TEAM = {**PEOPLE, "acme": group(ada="admin", bob="write", carol="write")}
REVIEWED = {WEB: {"protect": {"refs/heads/main": {"approvals": 1}}}}
PROPOSAL = {"title": "Work", "head": "topic", "base": "main"}


def commit_on(client, parent):
    return git("-C", client, "commit-tree", "-m", "More", "topic^{tree}", "-p", parent).strip()


async def unmet_after_approval(here, name):
    reviewer = Api(here, token=f"{name}-all")
    await reviewer("POST", "pulls/1/reviews", {"event": "APPROVE"})
    unmet = (await reviewer.get("pulls/1"))["unmet_requirements"]
    return " ".join(each["message"] for each in unmet)


async def with_topic(here, name):
    await here.edit(TEAM)
    first = await here.create(name, {"a": "1"})
    await here.commit(name, {"a": "2"}, branch="topic", onto=first)
    return here.client(name)


@pytest.mark.parametrize("is_open", [False, True])
async def test_an_importer_can_approve_what_the_author_has_proposed(tmp_path, capsys, is_open):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        source = await with_topic(here, "acme/old")
        bob = Api(here, token="bob-all")
        await shell.run(f"repo import {source} {WEB}", token="ada-all")
        await here.edit(REVIEWED)
        if is_open:
            await bob("POST", "pulls", PROPOSAL)
        git("-C", source, "update-ref", "refs/heads/topic", commit_on(source, "topic"))
        await shell.run(f"repo import --update {source} {WEB}", token="ada-all")
        if is_open:
            assert "ada has pushed to topic" in await unmet_after_approval(here, "ada")
        else:
            await bob("POST", "pulls", PROPOSAL)
            assert await unmet_after_approval(here, "ada") == ""


@pytest.mark.parametrize(
    ("name", "branch", "recreates"),
    [("ada", "topic", False), ("ada", "topic", True), ("carol", "new", False)],
)
async def test_the_mark_of_an_import_excuses_no_writer_and_no_push_to_a_colleagues_branch(
    tmp_path, capsys, name, branch, recreates
):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        client = await with_topic(here, WEB)
        await here.edit(REVIEWED)
        if recreates:
            await Api(here, token="ada-all")("DELETE", "git/refs/heads/topic")
        words = "push", "-o", "imported-refs", shell.remote(WEB, f"{name}-all")
        refspec = f"{commit_on(client, 'topic')}:refs/heads/{branch}"
        await asyncio.to_thread(git, "-C", client, *words, refspec)
        await Api(here, token="bob-all")("POST", "pulls", PROPOSAL | {"head": branch})
        assert f"{name} has pushed to {branch}" in await unmet_after_approval(here, name)


async def test_code_owners_without_effect_fail_the_import_only_if_a_rule_requires_them(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        work = move.add("web")
        (work.path / ".forgejo").mkdir()
        (work.path / ".forgejo/CODEOWNERS").write_text("prod/.* @carol\n")
        work.git("add", ".")
        work.git("commit", "-m", "Name the owners")
        await move.run()
        said = "on main, the code owners in .forgejo/CODEOWNERS have no effect"
        assert any(each.startswith(said) for each in move.found["web"]["notes"])

        rule = {"rule_name": "main", "block_on_codeowner_reviews": True}
        move.answer("web", "/branch_protections", [rule])
        await move.run("--update", code=1)
        assert move.found["web"]["import"]["missing_rules"][0].startswith(said)

        work.git("mv", ".forgejo", ".gitea")
        work.git("commit", "-m", "Move the owners")
        await move.run("--update")
        assert (await move.records())[WEB]["protect"]["refs/heads/main"]["code_owners"]
