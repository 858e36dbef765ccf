"""The commits that the cluster makes have an address only if its account has chosen it."""

from tests.support.page_forms import visit
from tests.support.pulls import team

ADDRESS = "bob@example.org"
PLACEHOLDER = "bob@gitquorum.invalid"


async def addresses(t, commit):
    shown = await t.rita.get(f"git/commits/{commit}")
    return shown["author"]["email"], shown["committer"]["email"]


async def choose(t, address, status=None):
    return await t.bob("PATCH", "/access", {"bob": {"commit_email": address}}, status)


async def test_every_kind_of_commit_has_the_chosen_address(tmp_path):
    async with team(tmp_path) as t:
        await t.site.edit({"bob": {"email": ADDRESS}})
        await t.propose("first")
        assert await addresses(t, await t.land(1)) == (PLACEHOLDER, PLACEHOLDER)

        await choose(t, ADDRESS)
        for method in ("merge", "squash", "rebase"):
            await t.propose(method)
        assert await addresses(t, await t.tip("merge")) == (ADDRESS, ADDRESS)
        for number, method in enumerate(("merge", "squash", "rebase"), 2):
            await t.review(number)
            await t.merge(number, method, 422, author_email="carol@example.org")
            merged = await t.merge(number, method, author_email=ADDRESS)
            assert await addresses(t, merged["sha"]) == (ADDRESS, ADDRESS)

        await t.branch("behind", "first")
        await t.write("behind", "behind", "1\n")
        await t.bob("PUT", f"pulls/{await t.open('behind')}/update-branch", {}, 202)
        assert await addresses(t, await t.tip("behind")) == (ADDRESS, ADDRESS)


async def test_a_squash_credits_its_author_and_its_merger_as_each_has_chosen(tmp_path):
    async with team(tmp_path) as t:
        await t.site.edit({"bob": {"email": ADDRESS}, "ada": {"email": "ada@example.org"}})
        await choose(t, ADDRESS)
        await t.propose("topic")
        await t.write("topic", "more", "1\n", t.dave)
        await t.review(1)
        merged = (await t.ada("PUT", "pulls/1/merge", {"merge_method": "squash"})).json
        assert await addresses(t, merged["sha"]) == (ADDRESS, "ada@gitquorum.invalid")


async def test_an_account_can_choose_only_its_own_address_while_it_has_it(tmp_path):
    async def present():
        return (await addresses(t, await t.write("topic", "file", str(next(counter)))))[0]

    counter = iter(range(9))
    async with team(tmp_path) as t:
        await t.branch("topic")
        await choose(t, ADDRESS, 403)
        await t.site.edit({"bob": {"email": ADDRESS}})
        refusal = await choose(t, "carol@example.org", 403)
        assert b"confirm that address" in refusal.body
        await choose(t, "bob@example.org> 0 +0000\nparent", 422)
        await choose(t, ADDRESS)
        assert await present() == ADDRESS
        await t.site.edit({"bob": {"email": "private@example.org"}})
        assert await present() == PLACEHOLDER


async def test_the_account_page_publishes_only_the_address_that_it_has_shown(tmp_path):
    async def use_the_address(page):
        question = await page.press("Use the mail address")
        question.type("token", t.tokens["bob"])
        return await question.press("Confirm")

    async with team(tmp_path) as t:
        await t.site.edit({"bob": {"email": "old@example.org"}})
        stale = await visit(t, "bob", "/-/account")
        await t.site.edit({"bob": {"email": ADDRESS}})
        refused = await use_the_address(stale)
        assert "has changed meanwhile" in refused.words
        saved = await use_the_address(refused)
        assert t.site.service.access.state.user("bob").commit_email == ADDRESS
        await saved.press("Use a placeholder")
        assert t.site.service.access.state.user("bob").commit_email == ""
