"""``repo reviews`` has a row for each move of a branch, and for each time without the rule."""

import asyncio
import csv
import json
from datetime import UTC, datetime
from urllib.parse import urlencode

import pytest

from node.cluster.replica.history import HistoryReader
from node.common.ports.errors import HistorySkipped
from node.service.pulls import report, rule_history
from tests.support.github import WEB
from tests.support.in_process.runtime import A
from tests.support.in_process.terminal import terminal
from tests.support.pulls import team

pytestmark = pytest.mark.slow

MAIN = "refs/heads/main"


async def now(t):
    """Returns a time that no write has."""
    await asyncio.sleep(0.003)
    at_ms = t.site.cluster[A].clock.wall_ms()
    await asyncio.sleep(0.003)
    return datetime.fromtimestamp(at_ms / 1000, UTC).isoformat()


async def rows_of(t, since=None, until=None, name=WEB, branch="main"):
    query = {"branch": branch, "from": since, "before": until}
    path = f"/repos/{name}/reviews?{urlencode({k: v for k, v in query.items() if v})}"
    rows = []
    while path:
        answer = await t.ada("GET", path)
        rows += answer.json["rows"]
        path = answer.headers.get("link", "").partition(">")[0][1:]
    return sorted(rows, key=lambda row: datetime.fromisoformat(row["at"] or "1970-01-01T00:00Z"))


async def findings(t, *times, **options):
    return [row["finding"] for row in await rows_of(t, *times, **options)]


@pytest.mark.long
async def test_every_kind_of_move_and_each_time_without_the_rule_has_a_row(tmp_path, monkeypatch):
    monkeypatch.setattr(report, "VERSIONS_PER_PAGE", 3)
    async with team(tmp_path) as t:
        root = await t.tip()
        start = await now(t)
        number = await t.propose("one")
        await t.write("one", "more", "2\n", by=t.dave)
        status = {"context": "ci", "state": "success"}
        await t.dave("POST", f"statuses/{await t.tip('one')}", status)
        landed = await t.land(number, "squash")
        clean = await now(t)
        await t.protect(skip_review=["bob"])
        await t.merge(await t.propose("two"))
        await t.write("main", "direct", "1\n")
        await t.protect(approvals=0, skip_review=None)
        await t.merge(await t.propose("three"))
        await t.protect(approvals=1)

        (row,) = await rows_of(t, start, clean)
        assert (row["finding"], row["old"], row["new"]) == ("reviewed", root, landed)
        assert (row["request"], row["author"], row["by"]) == (1, "bob", "bob/browser")
        assert (row["pushers"], row["approvers"]) == (["bob", "dave"], ["carol"])
        assert row["statuses"] == [status | {"reporter": "dave"}]
        assert row["tested"] == await t.tip("one")
        assert await findings(t, clean) == ["exempt", "pushed", "no-rule", "unapproved"]
        assert (await findings(t))[:3] == ["no-rule", "pushed", "reviewed"]
        assert await findings(t, await now(t)) == []
        assert await findings(t, None, "2001-01-01") == []
        await t.bob("GET", f"/repos/{WEB}/reviews", status=403)
        for query in ("cursor=e30", "from=2030-01-01&before=2020-01-01"):
            await t.ada("GET", f"/repos/{WEB}/reviews?{query}", status=422)


async def test_the_rule_is_followed_through_owners_names_and_default_branches(tmp_path):
    async with team(tmp_path) as t:
        groups = {name: {"kind": "group"} for name in ("acme", "other")}
        await t.site.edit({"ada": {"admin": True}, **groups})
        await t.branch("trunk")
        start = await now(t)
        await t.site.edit({"acme": {"protect": {"HEAD": {"approvals": 1}}}})
        await t.site.edit({WEB: {"protect": None}})
        await t.ada("POST", f"/repos/{WEB}/rename", {"to": "acme/shop"})
        assert await findings(t, start, name="acme/shop") == []

        marks = []
        for method, path, body in (
            ("PATCH", "acme/shop", {"head": "refs/heads/trunk"}),
            ("PATCH", "acme/shop", {"head": MAIN}),
            ("POST", "acme/shop/rename", {"to": "other/shop"}),
            ("POST", "other/shop/rename", {"to": "acme/last"}),
        ):
            marks.append(await now(t))
            await t.ada(method, f"/repos/{path}", body)
        marks.append(await now(t))
        rows = await rows_of(t, start, name="acme/last")
        rows = [row for row in rows if not row["version"]]
        assert [(row["finding"], row["by"]) for row in rows] == [("no-rule", "ada/browser")] * 2
        times = [row[end] for row in rows for end in ("at", "until")]
        marks, times = (list(map(datetime.fromisoformat, each)) for each in (marks, times))
        assert all(marks[at] < time < marks[at + 1] for at, time in enumerate(times))


REPLACEMENTS = {
    "renames": [("rename", WEB, "acme/old"), ("rename", "acme/spare", WEB)],
    "a transfer": [("rename", WEB, "other/web"), ("rename", "acme/spare", WEB)],
    "a deletion": [("delete", WEB), ("rename", "acme/spare", WEB)],
    "a former name": [
        ("rename", WEB, "acme/old"),
        ("rename", "acme/spare", WEB),
        ("rename", WEB, "acme/new"),
    ],
    "and back": [
        ("rename", WEB, "acme/old"),
        ("rename", "acme/spare", WEB),
        ("rename", WEB, "acme/spare"),
        ("rename", "acme/old", WEB),
    ],
    "an undeletion": [
        ("delete", WEB),
        ("create", WEB),
        ("rename", WEB, "acme/new"),
        ("undelete", WEB),
    ],
}


@pytest.mark.parametrize("steps", REPLACEMENTS.values(), ids=REPLACEMENTS)
async def test_a_time_in_which_the_name_led_elsewhere_is_unknown(tmp_path, capsys, steps):
    async with team(tmp_path, trash_days=7) as t, terminal(t.site, capsys) as shell:
        groups = {name: {"kind": "group"} for name in ("acme", "other")}
        await t.site.edit({"ada": {"admin": True}, **groups})
        await t.site.create("acme/spare", {"text": "unreviewed"}, protect={MAIN: {"approvals": 1}})
        start = await now(t)
        for step in steps:
            await shell.run(f"repo {' '.join(step)} --yes")
        end = await now(t)

        rows = await rows_of(t, start)
        assert [(row["finding"], row["detail"]) for row in rows] == [
            ("unknown", "the name led to another repository")
        ]
        assert await findings(t, end) == []


@pytest.mark.long
async def test_a_repository_that_has_left_its_name_or_was_undeleted_passes(tmp_path, capsys):
    async with team(tmp_path, trash_days=7) as t, terminal(t.site, capsys) as shell:
        await t.site.edit({"ada": {"admin": True}, "acme": {"kind": "group"}})
        start = await now(t)
        await shell.run(f"repo delete {WEB} --yes")
        await shell.run(f"repo undelete {WEB}")
        await shell.run(f"repo rename {WEB} acme/old --yes")
        await shell.run(f"repo create {WEB} --yes")
        assert await findings(t, start, name="acme/old") == []
        assert "unknown" in await findings(t, start)


async def test_a_change_of_the_default_branch_is_listed_for_both_branches(tmp_path):
    async with team(tmp_path) as t:
        for name in "spare", "release":
            await t.branch(name)
        await t.write("spare", "text", "unreviewed\n")
        await t.site.edit({WEB: {"protect": {"refs/heads/*": {"approvals": 1}}}})
        start = await now(t)
        for _ in range(2):
            await t.ada("PATCH", f"/repos/{WEB}", {"head": "refs/heads/spare"})

        for branch in "main", "spare", None:
            (row,) = await rows_of(t, start, branch=branch)
            assert (row["finding"], row["by"]) == ("unknown", "ada/browser")
            assert row["detail"] == "the default branch was changed from main to spare"
        assert await findings(t, start, branch="release") == []


@pytest.mark.long
async def test_history_that_cannot_be_read_is_unknown_and_hides_no_other_move(
    tmp_path, monkeypatch
):
    async with team(tmp_path) as t:
        start = await now(t)
        for name in ("one", "two", "three"):
            await t.land(await t.propose(name))
        second = (await rows_of(t, start))[1]["version"]
        page = HistoryReader.page

        async def with_gap(self, repository, voters, versions):
            if repository == WEB and versions.start in (second - 1, second):
                raise HistorySkipped(repository, versions.start)
            if repository == WEB and versions.start < second:
                versions = versions[: second - 1 - versions.start]
            return await page(self, repository, voters, versions)

        with monkeypatch.context() as patch:
            patch.setattr(HistoryReader, "page", with_gap)
            first, gap, third = await rows_of(t, start)
        assert (first["request"], gap["finding"], third["request"]) == (1, "unknown", 3)
        assert f"versions {second - 1} to {second}" in gap["detail"]

        await t.site.edit({"dave": {"disabled": True}})
        monkeypatch.setattr(rule_history, "CHANGES_MAX", 1)
        assert await findings(t, start) == ["unknown", *["reviewed"] * 3]


@pytest.mark.long
async def test_the_command_sets_its_exit_code_and_keeps_text_as_text(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:
        await asyncio.sleep(1)
        since = f"--since {(await now(t))[:19]}"
        number = await t.propose("one", title="=cmd()")
        status = {"context": "ci\x1b[2J [bold]", "state": "success"}
        await t.bob("POST", f"statuses/{await t.tip('one')}", status)
        await t.land(number)

        ran = await shell.run(f"repo reviews {WEB} {since}")
        assert "approvers: carol" in ran.out
        assert "[bold]" in ran.out
        assert "\x1b" not in ran.out
        ran = await shell.run(f"repo reviews {WEB} main {since} --csv")
        (row,) = csv.DictReader(ran.out.splitlines())
        assert (row["title"], row["approvers"]) == ("'=cmd()", "carol")
        assert json.loads((await shell.run(f"repo reviews {WEB} {since} --json")).out)["ok"]

        ran = await shell.run(f"repo reviews {WEB}", code=1)
        assert "PUSHED" in ran.out
        assert "1 time without a rule, 1 plain push" in ran.err
        await shell.run(f"repo reviews {WEB} mian", code=3)
        await shell.run(f"repo reviews {WEB} --csv --json", code=2)
