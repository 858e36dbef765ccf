"""Tests ``gitquorum repo import --all`` with a real node and a mock API. The source repositories
are local folders."""

from unittest.mock import Mock

import pytest

from node.cli.importing.hosts.mover import Mover
from node.cli.importing.repository import _Import
from node.cli.importing.source import Remote
from tests.support.fakes.source_host import migration

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_a_repeated_import_copies_only_the_remaining_repositories(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        move.add("open", anonymous=True, description="long\n" * 80)
        move.add("behind-sign-in", archived=True)
        move.describe("late")
        move.describe("yarn.lock")
        results = await move.run("team --public", code=1)
        assert results == {
            "open": "imported",
            "behind-sign-in": "imported",
            "late": "failed",
            "yarn.lock": "refused",
        }
        assert move.found["open"]["comparison"]["refs"] == {
            "source": 1,
            "equal": 1,
            "differing": [],
            "only_here": [],
        }
        about = ("long " * 80)[:349] + "…"
        assert await move.records() == {
            "team/open": {"about": about, "public": True},
            "team/behind-sign-in": {"archived": True},
        }

        del move.listed["yarn.lock"]
        move.add("late")
        assert await move.run("team") == {
            "open": "unchanged",
            "behind-sign-in": "unchanged",
            "late": "imported",
        }


@pytest.mark.long
@pytest.mark.parametrize("product", ["gitea", "github", "gitlab"])
async def test_nothing_becomes_public_unless_that_is_asked_for(
    tmp_path, capsys, monkeypatch, product
):
    async with migration(tmp_path, capsys, monkeypatch, product) as move:
        move.add("open", anonymous=True, has_wiki=True)
        move.add_wiki("open", anonymous=True)
        move.add("staff", visibility="internal")
        for options in ("", "--update", "--public"):
            await move.run(options)
            for record in (await move.records()).values():
                assert record.keys().isdisjoint({"public", "internal"})
            assert "repo edit acme/open --public" in "\n".join(move.found["open"]["notes"])


async def test_an_import_that_was_killed_after_its_push_still_becomes_public(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        move.add("open", anonymous=True)
        with monkeypatch.context() as killed:
            killed.setattr(_Import, "_write_settings", Mock(side_effect=KeyboardInterrupt))
            killed.setattr(_Import, "_remove", Mock())
            await move.shell.run(f"repo import --all {move.host.url}/acme --public", code=130)
        await move.run("--public")
        assert await move.records() == {"acme/open": {"public": True}}


@pytest.mark.long
async def test_an_update_keeps_the_settings_that_were_changed_here(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        for name in ("edited", "following"):
            move.add(name, description="first").git("branch", "develop")
        await move.run()
        await move.shell.rest("PATCH", "/repos/acme/edited", {"head": "refs/heads/develop"})
        await move.here.edit({"acme/edited": {"about": "ours", "archived": True}})
        for name in ("edited", "following"):
            move.describe(name, description="second")
        await move.run("--update")
        assert await move.records() == {
            "acme/edited": {"about": "ours", "archived": True},
            "acme/following": {"about": "second"},
        }
        shown = (await move.shell.rest("GET", "/repos/acme/edited")).body
        assert shown["head"] == "refs/heads/develop"
        assert sum("was changed here" in each for each in move.found["edited"]["notes"]) == 3

        await move.run("--update --prune")
        assert (await move.records())["acme/edited"] == {"about": "second"}


@pytest.mark.long
async def test_an_update_makes_repositories_private_but_never_public(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        closing = move.add("closing", anonymous=True)
        move.add("opening")
        await move.run("--public")
        closing.commit("confidential")
        move.describe("closing", private=True)
        move.describe("opening", anonymous=True)
        printed = await move.shell.run(f"repo import --all {move.host.url}/acme --update --public")
        assert "gitquorum repo edit acme/opening --public" in printed.out
        assert "updated: 1, unchanged: 1" in printed.out
        assert not any(record.get("public") for record in (await move.records()).values())


@pytest.mark.long
async def test_an_internal_repository_becomes_private_if_only_members_may_read_its_source(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "gitlab") as move:
        move.add("web", visibility="internal")
        await move.run()
        await move.shell.run("repo edit acme/web --internal")
        for level, is_internal in (("enabled", True), ("private", False)):
            move.describe("web", visibility="internal", repository_access_level=level)
            await move.run("--update")
            roles = (await move.shell.rest("GET", "/repos/acme/web/access")).body["access"]
            assert any(role["who"] == "all" for role in roles) is is_internal


@pytest.mark.long
async def test_other_repositories_of_the_same_name_are_left_alone(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        await move.here.create("acme/closed", {"a": "b"}, about="ours")
        await move.here.create("acme/open", public=True)
        await move.here.create("acme/former")
        await move.shell.run("repo rename acme/former acme/present")
        before = await move.records()
        move.add("closed", anonymous=True, description="theirs")
        move.add("open")
        move.describe("former")
        assert await move.run(code=1) == {"closed": "failed", "open": "failed", "former": "refused"}
        del move.listed["open"]
        move.describe("former")
        assert await move.run("--update --prune", code=1) == {
            "closed": "failed",
            "former": "refused",
        }
        assert "no commit in common" in move.found["closed"]["problem"]
        assert await move.records() == before
        assert (await move.shell.rest("GET", "/repos/acme/open/refs")).body["refs"] == []


async def test_the_final_comparison_detects_a_changed_source(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        work = move.add("busy")
        run = Mover.run
        monkeypatch.setattr(
            Mover, "run", lambda *arguments: (run(*arguments), work.commit("meanwhile"))
        )
        assert await move.run(code=1) == {"busy": "differs"}
        assert move.found["busy"]["comparison"]["refs"]["differing"] == ["refs/heads/main"]
        assert "--update" in move.found["busy"]["problem"]


@pytest.mark.long
async def test_the_final_comparison_detects_a_changed_list(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        move.add("leaving")
        move.add("described")
        move.add("writing", has_wiki=True)
        run = Mover.run

        def change(mover, each):
            run(mover, each)
            if each.name == "acme/writing":
                del move.listed["leaving"]
                move.describe("described", description="New")
                move.describe("shifted")
                move.add_wiki("writing")

        monkeypatch.setattr(Mover, "run", change)
        differing = dict.fromkeys(("leaving", "described", "shifted", "writing.wiki"), "differs")
        assert await move.run("--jobs 1", code=1) == differing | {"writing": "imported"}


STATES = {
    "gitea": {
        "no-code": ({"has_code": False}, "skipped"),
        "migrating": ({"empty": True, "original_url": "https://example.org/a"}, "failed"),
        "broken": ({"empty": False}, "differs"),
        "empty": ({"empty": True, "mirror": True, "template": True}, "imported"),
    },
    "github": {
        "disabled": ({"disabled": True}, "failed"),
        "blocked": ({}, "failed"),
        "empty": ({}, "imported"),
    },
    "gitlab": {
        "no-code": ({"repository_access_level": "disabled"}, "skipped"),
        "a-deletion_scheduled-7": ({"marked_for_deletion_on": "2026-01-01"}, "skipped"),
        "importing": ({"import_status": "started"}, "failed"),
        "not-imported": ({"import_status": "failed", "empty_repo": True}, "skipped"),
        "empty": ({"import_status": "started", "mirror": True, "empty_repo": True}, "imported"),
    },
}


@pytest.mark.long
@pytest.mark.parametrize("product", STATES)
async def test_every_state_is_reported_and_a_last_run_can_succeed(
    tmp_path, capsys, monkeypatch, product
):
    async with migration(tmp_path, capsys, monkeypatch, product) as move:
        for name, (fields, result) in STATES[product].items():
            (move.add_empty if result in ("imported", "differs") else move.describe)(name, **fields)
        move.answer(
            "blocked",
            "/releases",
            {"message": "Repository access blocked", "block": {"reason": "dmca"}},
            451,
        )
        expected = {name: result for name, (_, result) in STATES[product].items()}
        assert await move.run(code=1) == expected
        assert all(each["notes"] or each["problem"] for each in move.found.values())
        failed = [name for name, result in expected.items() if result in ("failed", "differs")]
        results = await move.run(
            " ".join(["--update", *(f"--exclude 'acme/{name[:-1]}?'" for name in failed)])
        )
        assert results == expected | dict.fromkeys(failed, "excluded") | {"empty": "unchanged"}


@pytest.mark.long
async def test_an_import_that_has_left_the_list_is_explained_and_made_private(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        for name in ("gone", "kept", "moved", "missed", "closed"):
            move.add(name, anonymous=True)
        await move.run("--public")
        await move.here.create("acme/ours", public=True)
        move.listed.clear()
        move.describe("closed", has_code=False)
        move.answer("moved", "", b"", 301, Location="/api/v1/repos/other/moved")
        move.host.answer("GET /api/v1/repos/other/moved", 200, {"full_name": "other/moved"})
        move.answer("missed", "", {"full_name": "acme/missed"})
        results = await move.run("--update --prune --exclude kept", code=1)
        assert results == {
            "gone": "unlisted",
            "kept": "excluded",
            "moved": "unlisted",
            "missed": "differs",
            "closed": "skipped",
        }
        assert "transferred acme/moved to other/moved" in move.found["moved"]["notes"][0]
        public = {name for name, record in (await move.records()).items() if record.get("public")}
        assert public == {"acme/kept", "acme/missed", "acme/ours"}


@pytest.mark.long
async def test_a_wiki_with_pages_becomes_a_repository_that_is_no_more_visible(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "gitlab") as move:
        for name, level in {
            "open": "enabled",
            "members": "private",
            "unused": "enabled",
            "denied": "private",
        }.items():
            move.add(name, anonymous=True, visibility="public", wiki_access_level=level)
        wiki = move.add_wiki("open", anonymous=True)
        move.add_wiki("members")
        move.advertise("unused.wiki", refs=False)
        move.advertise("denied.wiki", status=403)
        wikis = {
            name: result
            for name, result in (await move.run("--public", code=1)).items()
            if name.endswith(".wiki")
        }
        assert wikis == {
            "open.wiki": "imported",
            "members.wiki": "imported",
            "denied.wiki": "failed",
        }
        records = await move.records()
        assert records["acme/open.wiki"].get("public") is True
        assert records["acme/members.wiki"].get("public") is None
        wiki.commit("page")
        assert (await move.run("--update --exclude denied.wiki"))["open.wiki"] == "updated"


@pytest.mark.long
async def test_a_gitea_wiki_that_sends_no_refs_is_absent_only_if_the_api_knows_no_pages(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        for name, status in {"unused": 500, "written": 500, "broken": 500, "proxied": 502}.items():
            move.add(name, has_wiki=True)
            move.advertise(f"{name}.wiki", status=status)
        move.answer("written", "/wiki/pages", [{"title": "Home"}])
        move.add("silent", has_wiki=True)
        move.advertise("silent.wiki", refs=False)
        for name in ("broken", "silent"):
            move.answer(name, "/wiki/pages", {}, 500)
        wikis = {
            name: result
            for name, result in (await move.run(code=1)).items()
            if name.endswith(".wiki")
        }
        assert wikis == dict.fromkeys(
            ("written.wiki", "broken.wiki", "proxied.wiki", "silent.wiki"), "failed"
        )
        # Once for each list, without repetitions.
        assert sum("unused.wiki" in each.path for each in move.host.asked) == 2


@pytest.mark.long
async def test_topics_are_added_and_only_pruning_removes_them(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        move.add("web", topics=["Node.js", "c++", "日本語"], archived=True)
        await move.run()
        assert move.result["left_behind"]["topics"]["count"] == 1
        move.describe("web", topics=["new"], archived=True)
        for options, topics in (
            ("--update", ["cpp", "new", "node-js"]),
            ("--update --prune", ["new"]),
        ):
            assert await move.run(options) == {"web": "updated"}
            assert (await move.records())["acme/web"] == {"topics": topics, "archived": True}


async def test_issues_and_pull_requests_are_counted_where_the_source_tells(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch, "github") as move:
        for name in ("paged", "cursors", "denied"):
            move.add_empty(name)
        for name, kind, last in (
            ("paged", "issues", 9),
            ("paged", "pulls", 4),
            ("cursors", "pulls", 2),
        ):
            link = f'</x?per_page=1&page=2>; rel="next", </x?per_page=1&page={last}>; rel="last"'
            move.answer(name, f"/{kind}?state=all&per_page=1", [{}], Link=link)
        move.answer(
            "cursors", "/issues?state=all&per_page=1", [{}], Link='</x?after=Y3Vy>; rel="next"'
        )
        move.host.answer(
            "GET /api/v3/search/issues?per_page=1&q=repo%3Aacme/cursors%20is%3Aissue",
            200,
            {"total_count": 30},
        )
        printed = await move.shell.run(f"repo import --all {move.host.url}/acme")
        unknown = "(cannot be counted in 1 repository)"
        assert f"left at the source: 35 issues {unknown}, 6 pull requests {unknown}" in printed.out


async def test_git_is_tried_again_if_the_source_answers_again(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        work = move.add("web")
        git = Remote.git
        failed = []

        def flaky(remote, command, *arguments, **options):
            if command not in failed:
                failed.append(command)
                return git(remote, "ls-remote", str(work.path / "absent"))
            return git(remote, command, *arguments, **options)

        monkeypatch.setattr(Remote, "git", flaky)
        assert await move.run() == {"web": "imported"}
        assert failed == ["ls-remote", "clone"]


async def test_a_single_import_says_that_it_leaves_releases_behind(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        move.add("web")
        assert (
            "were not copied"
            in (await move.shell.run(f"repo import {move.host.url}/acme/web.git acme/web")).out
        )


async def test_wrong_arguments_are_refused_before_the_source_is_contacted(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        for wrong in (
            "--all {} acme/web",
            "--all {} --prune",
            "--all {} --jobs 0",
            "{}",
            "{} a/b --jobs 2",
            "{} a/b --public",
            "{} a/b --exclude c",
        ):
            await move.shell.run(f"repo import {wrong.format(f'{move.host.url}/acme')}", code=2)
        assert move.host.asked == []
