"""An import brings the source's merge methods, and the deletion of merged branches."""

import pytest

from tests.support.fakes.source_host import migration

pytestmark = pytest.mark.slow

ONLY_SQUASH = {"allow_merge_commits": False, "allow_rebase": False}


@pytest.fixture
async def move(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as made:
        made.add("web")
        made.answer("web", "/branch_protections", [])
        yield made


def choose(move, deletes=False, **methods):
    move.answer("web", "", {"default_delete_branch_after_merge": deletes, **methods})


async def copied(move):
    record = (await move.records()).get("acme/web", {})
    return record.get("forbidden_methods", []), record.get("delete_merged_branches", False)


async def test_the_settings_follow_the_source_until_an_admin_changes_them(move):
    choose(move, deletes=True, **ONLY_SQUASH)
    await move.run()
    assert await copied(move) == (["merge", "rebase"], True)

    move.answer("web", "", {"message": "Not Found"}, 404)
    await move.run("--update")
    assert await copied(move) == (["merge", "rebase"], True)

    choose(move, allow_rebase=False)
    await move.run("--update")
    assert await copied(move) == (["rebase"], False)

    await move.shell.run("repo merging acme/web --methods merge,squash,rebase")
    await move.run("--update")
    assert await copied(move) == ([], False)
    assert "merge methods was changed here" in str(move.found["web"]["import"]["warnings"])


async def test_methods_that_the_owner_overrides_are_named(move):
    await move.here.edit({"acme": {"kind": "group", "forbidden_methods": ["squash"]}})
    choose(move, **ONLY_SQUASH)
    await move.run(code=1)
    (missing,) = move.found["web"]["import"]["missing_rules"]
    assert "it forbids merge and rebase" in missing
