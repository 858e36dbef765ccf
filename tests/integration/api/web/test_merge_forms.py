"""The forms and the command that choose the merge methods, and the form that edits a rule."""

import json

import pytest

from node.records.access.merge_settings import MergeSettings, settings_in
from node.records.access.protection.fields import Protection
from tests.support.github import WEB
from tests.support.in_process.terminal import terminal
from tests.support.page_forms import FormPage, visit
from tests.support.pulls import team

SETTINGS = f"/{WEB}/settings"
MAIN = "refs/heads/main"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


def record(t, name=WEB):
    return t.site.service.access.state.record(name)


async def editing(t, words="main", address=SETTINGS):
    return await (await visit(t, "ada", address)).press(f"Edit the rule for {words}")


async def save(t, page, **typed):
    """Returns the question, and the page that follows its confirmation."""
    for name, text in typed.items():
        page.type(name, text)
    question = await page.press("Save the rule")
    question.type("token", t.tokens["ada"])
    return question, await question.press("Confirm")


async def test_an_edit_changes_only_the_fields_that_were_changed(t):
    matrix = "test (linux, 3.15)"
    await t.protect(statuses=[matrix], strict=True, force=[], skip_review=["ada"])
    page = await editing(t)
    shown = [page.fields[name] for name in ("approvals", "strict", "statuses", "skip_review")]
    assert shown == ["1", "yes", matrix, "ada"]

    await t.protect(approvals=2)
    await save(t, page, statuses=f"lint, {matrix}", skip_review="")
    wanted = Protection(statuses=("lint", matrix), strict=True, force=(), approvals=2)
    assert record(t).protect[MAIN] == wanted


async def test_an_edit_keeps_the_spaces_in_a_status_and_names_the_branch_briefly(t):
    await t.protect(statuses=[" lint", "test (a, b) "])
    page = await editing(t)
    question, _ = await save(t, page, statuses=f"{page.fields['statuses']}, docs")
    assert "Set the rule for main" in question.words
    assert record(t).protect[MAIN].statuses == (" lint", "test (a, b) ", "docs")


async def test_an_edit_names_what_it_stops_requiring(t):
    await t.protect(statuses=["ci"], strict=True, code_owners=True)
    question, _ = await save(t, await editing(t), statuses="", approvals="off", strict="no")
    assert "stop requiring the status ci" in question.words
    assert "stop requiring pull requests" in question.words
    assert record(t).protect[MAIN] == Protection(statuses=())


@pytest.mark.parametrize(("typed", "is_strict"), [({}, True), ({"strict": "no"}, False)])
async def test_a_queue_stays_when_approvals_are_added_unless_it_is_turned_off(t, typed, is_strict):
    await t.protect(approvals=None, statuses=["ci"])
    await save(t, await editing(t), approvals="1", **typed)
    assert record(t).protect[MAIN].strict is is_strict


async def test_an_edit_does_not_bring_back_a_part_of_a_removed_rule(t):
    page = await editing(t)
    await t.site.edit({WEB: {"protect": {MAIN: None}}})
    page.type("statuses", "ci")
    refused = await page.press("Save the rule")
    assert refused.status == 409
    assert refused.fields["statuses"] == "ci"
    assert MAIN not in record(t).protect


async def test_a_default_rule_and_an_owners_rule_can_be_edited_but_no_inherited_one(t):
    await save(t, await editing(t, "all tags"), push="admin")
    assert record(t).protect["refs/tags/*"] == Protection(push=("admin",))

    owner = {"kind": "group", "members": {"ada": "admin"}, "protect": {"refs/heads/qa": {}}}
    await t.site.edit({"acme": owner})
    assert "Edit the rule for qa" not in (await visit(t, "ada", SETTINGS)).labels
    await save(t, await editing(t, "qa", "/-/admin/groups/acme"), approvals="2")
    assert record(t, "acme").protect["refs/heads/qa"].approvals == 2


async def test_the_form_keeps_the_methods_that_another_admin_has_chosen_meanwhile(t):
    async def tick(fields):
        form = {"do": "merging", "shown": "merge squash rebase"} | dict.fromkeys(fields, "yes")
        return await page.visitor.post(SETTINGS, form)

    page = await visit(t, "ada", SETTINGS)
    assert page.html.count(" checked") == 3
    assert (await tick([])).status == 422
    assert (await tick(["squash", "rebase"])).status == 303
    assert (await tick(["merge", "squash", "delete"])).status == 303
    assert settings_in(record(t)) == MergeSettings(("squash",), deletes_branches=True)


async def test_the_pages_of_owners_choose_the_methods(t):
    await t.site.edit({"acme": {"kind": "group"}})
    root = await t.site.account("root", admin=True)
    pages = {"root": "/-/account", "bob": "/-/admin/accounts/bob", "acme": "/-/admin/groups/acme"}
    for owner, path in pages.items():
        shown = (await FormPage.open(root, path)).html
        assert 'name="shown" value="merge squash rebase"' in shown
        await root.post(path, {"do": "merging", "shown": "merge squash rebase", "squash": "yes"})
        assert settings_in(record(t, owner)).methods == ("squash",)
    assert "acme allows only squash" in (await visit(t, "ada", SETTINGS)).words


async def test_the_command_shows_what_applies_and_fails_if_the_owner_overrides_it(t, capsys):
    await t.site.edit({"acme": {"kind": "group"}})
    async with terminal(t.site, capsys) as shell:
        for methods in ("", "fast", "squash,"):
            code = 0 if methods == "squash," else 2
            await shell.run(f"repo merging acme --methods='{methods}'", code=code)
        await shell.run("repo merging acme --methods merge", token=t.tokens["ada"], code=1)
        await shell.run("repo merging acme/absent --methods merge", code=3)
        own = await shell.run(f"repo merging {WEB} --delete-branches --json", token=t.tokens["ada"])
        assert json.loads(own.out) == {"name": WEB, "methods": ["squash"], "delete_branches": True}
        overridden = await shell.run(f"repo merging {WEB} --methods merge", code=1)
        assert "the owner's settings override it" in overridden.err


async def test_a_transfer_names_the_grants_rules_and_merge_settings_of_both_owners(t):
    group = {"kind": "group", "members": {"ada": "admin"}}
    acme = {"protect": {"refs/heads/qa": {}}, "forbidden_methods": ["merge"]}
    other = {"protect": {"HEAD": {"approvals": 2}}, "delete_merged_branches": True}
    other["grants"] = {"acme": "read"}
    await t.site.edit({"acme": group | acme, "other": group | other})
    page = await visit(t, "ada", SETTINGS)
    page.type("name", "other/web")
    question = await page.press("Rename")
    assert "apply the role read that other grants to acme" in question.words
    assert "stop applying the rule of acme for qa" in question.words
    assert "apply the rule of other for the default branch" in question.words
    assert "allow the merge methods merge, squash, rebase" in question.words
    assert "delete each branch after its merge" in question.words
