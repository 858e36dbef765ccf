"""A restored cluster has the history that an auditor could ask for before."""

import json
import shutil
from contextlib import asynccontextmanager
from functools import partial
from itertools import chain
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
import pytest

from node.cli.backup import reading
from node.cli.backup.source import Source
from node.cli.diagnose.audit.audit import AuditFilter, _former_lines
from node.cli.diagnose.audit.former import file_in
from node.cluster.replica.history import HistoryReader
from node.common.lru_cache import LruCache
from node.common.ports.errors import Busy, HistorySkipped
from node.protocol.levels import INITIAL
from node.records.access.archive import Archives
from node.records.access.log import Selection
from node.records.catalog import former_history
from node.service.archives import archiver
from node.service.records.file_drops import FileDrops
from tests.integration.api.web.pull_helpers import browser, events, set_state
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.pulls import Team, team

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@asynccontextmanager
async def restored(folder, saved, tokens, capsys, code=0):
    async with site(folder) as here, terminal(here, capsys) as shell:
        ran = await shell.run(f"restore {saved} --trust-names --json", code=code)
        yield Team(here, tokens), shell, json.loads(ran.out)


async def log_of(shell, options="", code=0):
    return json.loads((await shell.run(f"access log --json {options}", code=code)).out)


def of_former(log, number):
    return [each | {"former": 0} for each in log if each.get("former", 0) == number]


async def report_of(shell):
    return json.loads((await shell.run(f"repo reviews {WEB} --json", code=1)).out)["rows"]


async def locks(t, method="GET", path="", body=None):
    headers = {
        "Authorization": f"Bearer {t.tokens['bob']}",
        "Content-Type": "application/vnd.git-lfs+json",
    }
    sent = b"" if body is None else json.dumps(body).encode()
    answer = await ask(t.site.apps[A], method, f"/{WEB}.git/info/lfs/locks{path}", sent, headers)
    assert answer.status in (200, 201), answer.body
    return answer.json


def audited(t, repository=""):
    selected = Selection(frozenset([repository])) if repository else Selection()
    wanted = AuditFilter(repository=repository, selected=selected)
    read = partial(file_in, t.site.folder / "nodes" / A)
    return list(_former_lines(t.site.service.access.state.lists, read, wanted))


async def test_two_restores_in_a_row_keep_events_locks_logs_reports_and_pushes(tmp_path, capsys):
    async with team(tmp_path / "first") as t, terminal(t.site, capsys) as shell:
        await t.land(await t.propose("merged"))
        await t.propose("topic")
        for state in ("closed", "open"):
            await t.carol("PATCH", "pulls/2", {"state": state})
        await t.site.edit({WEB: {"protect": None}})
        await t.write("main", "unreviewed", "1\n")
        await t.protect(approvals=1)
        small = await t.site.create("acme/small", {"file": "1"})
        await shell.run("repo rename acme/small acme/tiny")
        await locks(t, "POST", body={"path": "logo.psd"})
        held = await locks(t)
        shown = await events(await browser(t, "bob"), f"/{WEB}/pull/2")
        first_log = await log_of(shell)
        rows = await report_of(shell)
        await shell.run(f"backup {tmp_path / 'one'}")
    assert len(shown) == 2
    assert {"reviewed", "pushed", "no-rule"} == {row["finding"] for row in rows}

    async with restored(tmp_path / "second", tmp_path / "one", t.tokens, capsys) as (t, shell, _):
        assert await locks(t) == held
        await t.carol("PATCH", "pulls/2", {"state": "closed"})
        await t.site.edit({WEB: {"about": "In the second cluster"}})
        second_log = of_former(await log_of(shell), 0)
        await shell.run(f"backup {tmp_path / 'two'}")

    async with restored(tmp_path / "third", tmp_path / "two", t.tokens, capsys) as (t, shell, _):
        closed = "carol closed this pull request"
        assert await events(await browser(t, "bob"), f"/{WEB}/pull/2") == [*shown, closed]

        log = await log_of(shell)
        assert of_former(log, 2) == of_former(first_log, 0)
        assert of_former(log, 1) == second_log
        assert [each.get("former", 0) for each in log] == sorted(
            (each.get("former", 0) for each in log), reverse=True
        )
        assert await log_of(shell, "--until 2000-01-01") == []
        refused = await shell.rest("GET", "/access/log?former=1", token=t.tokens["ada"])
        assert refused.status == 403
        boss = await t.site.account("boss", admin=True)
        assert "Before the restore" in await boss.reads("/-/admin/log")
        assert "In the second cluster" in await boss.reads("/-/admin/log?former=1&q=second")

        report = await report_of(shell)
        assert [row for row in rows if row not in report] == []
        unknown = [row["detail"] for row in report if row["finding"] == "unknown"]
        assert [detail for detail in unknown if "restore" not in detail] == []

        pushes = [line for line in audited(t, "acme/tiny") if line["what"] == "refs/heads/main"]
        assert [line["repository"] for line in pushes] == ["acme/small", "acme/tiny"]
        assert {line["change"] for line in pushes} == {f"none → {small}"}
        assert not any(line["problem"] for line in audited(t))

        # A rerun does not bring back a lock that was released, but replaces a lost file.
        assert await locks(t) == held
        await locks(t, "POST", f"/{held['locks'][0]['id']}/unlock", {})
        for part in (t.site.folder / "nodes" / A / ".lfs").glob("??/*"):
            part.unlink()
        assert any(line["problem"] for line in audited(t))
        await shell.run(f"restore {tmp_path / 'two'} --trust-names")
        assert (await locks(t))["locks"] == []
        assert not any(line["problem"] for line in audited(t))


@pytest.mark.long
async def test_a_backup_asks_only_for_new_history_and_a_gap_is_never_hidden(
    tmp_path, capsys, monkeypatch
):
    async def with_gap(self, repository, voters, versions):
        if repository == "gitquorum/access" and versions.start in lost:
            raise HistorySkipped(repository, versions.start)
        return await page(self, repository, voters, versions)

    def counted(self, repository, since, until):
        asked.append((repository, since, until))
        return block(self, repository, since, until)

    asked = []
    lost = []
    block = Source.block
    page = HistoryReader.page
    monkeypatch.setattr(Source, "block", counted)
    monkeypatch.setattr(HistoryReader, "page", with_gap)
    saved = tmp_path / "saved"
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        await t.propose("topic")
        await set_state(t, *("closed", "open") * 8)
        await t.site.create("acme/small", {"file": "1"})
        for number in range(32):
            await t.site.edit({WEB: {"about": f"edit {number}"}})
        lost.append(17)
        ran = await shell.run(f"backup {saved}")
        assert "saved without up to 16 changes of its history" in ran.err
        assert [each for each in asked if each[0] != "gitquorum/access"] == [(WEB, 0, 16)]

        asked.clear()
        await set_state(t, "closed")
        await shell.run(f"backup {saved}")
        assert [each for each in asked if each[0] != "gitquorum/access"] == []
    lost.clear()

    async with restored(tmp_path / "new", saved, t.tokens, capsys) as (t, shell, _):
        assert len(await events(await browser(t, "bob"))) == 17
        versions = {each["version"] for each in of_former(await log_of(shell, code=1), 1)}
        assert {16, 33} <= versions
        assert versions.isdisjoint(range(17, 33))
        (problem,) = (line["problem"] for line in audited(t) if line["problem"])
        assert "lacked versions 17 to 32" in problem

    damaged = shutil.copytree(saved, tmp_path / "damaged")
    with reading(damaged) as folder:
        (file,) = folder.backup(2).repositories[WEB].history.files
    (damaged / file).unlink()
    async with restored(tmp_path / "other", damaged, t.tokens, capsys, 1) as (t, shell, report):
        assert WEB in report["restored"]
        assert any("a part of its history" in line for line in report["left_out"])
        assert "no longer known" in (await events(await browser(t, "bob")))[0]


@pytest.mark.long
async def test_a_lost_file_of_former_history_is_a_gap_that_an_operator_can_accept(tmp_path, capsys):
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        await t.land(await t.propose("merged"))
        await shell.run(f"backup {tmp_path / 'one'}")

    async with restored(tmp_path / "new", tmp_path / "one", t.tokens, capsys) as (t, shell, _):
        whole = await log_of(shell)
        await shell.run("access lost")
        files = list((t.site.folder / "nodes" / A / ".lfs").glob("??/*"))
        for file in files:
            file.unlink()
        t.site.service.access_log._former._files = LruCache(1024**2)

        assert await log_of(shell, code=1) == [each for each in whole if "former" not in each]
        assert {"reviewed", "unknown"} <= {row["finding"] for row in await report_of(shell)}
        listed = await shell.run("access lost", code=1)
        assert all(file.name[:16] in listed.out for file in files)
        assert "restore again" in listed.err

        for file in files:
            assert await t.site.service.archive_repair.accept(file.name, by=OPERATOR)
        await shell.run("access lost")
        await shell.run(f"backup {tmp_path / 'two'}")
        await log_of(shell, code=1)

        await shell.run(f"restore {tmp_path / 'one'} --trust-names")
        assert of_former(await log_of(shell), 1) == of_former(whole, 1)

    async with restored(tmp_path / "third", tmp_path / "two", t.tokens, capsys) as (t, shell, _):
        await log_of(shell, code=1)
        (problem,) = (line["problem"] for line in audited(t) if line["problem"])
        assert "of the history before the restore is missing" in problem
        await shell.run(f"backup verify {tmp_path / 'two'}")


async def test_the_history_from_a_second_backup_replaces_the_files_of_the_first(tmp_path, capsys):
    async def files():
        register = await t.site.service.snapshots.present("gitquorum/access")
        return set(register.files)

    saved = tmp_path / "saved"
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        await shell.run(f"backup {saved}")
        shutil.copytree(saved, tmp_path / "first")
        await t.site.edit({WEB: {"about": "After the first backup"}})
        await shell.run(f"backup {saved}")

    async with restored(tmp_path / "new", tmp_path / "first", t.tokens, capsys) as (t, shell, _):
        before = await files()
        await shell.run(f"restore {saved} --trust-names")
        after = await files()
        assert after != before
        assert len(after) == len(before)
        assert "After the first backup" in json.dumps(of_former(await log_of(shell), 1))
        assert not any(line["problem"] for line in audited(t))


@pytest.mark.long
async def test_an_index_that_names_an_archive_cannot_remove_it(tmp_path, capsys, monkeypatch):
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        await shell.run(f"backup {tmp_path / 'saved'}")

    async with restored(tmp_path / "new", tmp_path / "saved", t.tokens, capsys) as (t, _, _):
        service = t.site.service
        monkeypatch.setattr(archiver, "VERSIONS_MAX", 2)
        monkeypatch.setattr(archiver, "RECENT_VERSIONS", 1)
        monkeypatch.setattr(archiver, "REST", 0)
        for number in range(3):
            await t.site.edit({WEB: {"about": f"Edit {number}"}})
        await t.site.cluster[A].runtime.housekeeping.archiver.round()
        register = await service.snapshots.present("gitquorum/access")
        archive, *_ = Archives(register.refs.resident)

        indexes = former_history.indexes_in(service.access.state.lists)
        content = msgspec.json.encode(former_history.Index("other", None, (archive.sha256,)))
        forged = await service.former_history.store(content, by=OPERATOR)
        await service.former_history.record((*indexes, forged), by=OPERATOR)
        await service.former_history.record(indexes, by=OPERATOR)

        register = await service.snapshots.present("gitquorum/access")
        assert forged not in register.files
        assert archive.sha256 in register.files


@pytest.mark.long
async def test_the_next_run_drops_the_replaced_history_that_a_failure_has_left(tmp_path, capsys):
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        await shell.run(f"backup {tmp_path / 'saved'}")

    async with restored(tmp_path / "new", tmp_path / "saved", t.tokens, capsys) as (t, _, _):
        service = t.site.service
        writer = service.former_history
        indexes = former_history.indexes_in(service.access.state.lists)
        needed = set((await service.snapshots.present("gitquorum/access")).files)
        part = await writer.store(b"a part", by=OPERATOR)
        content = msgspec.json.encode(former_history.Index("other", None, (part,)))
        older = await writer.store(content, by=OPERATOR)
        await writer.record((*indexes, older), by=OPERATOR)

        with patch.object(FileDrops, "drop", side_effect=Busy("busy")), pytest.raises(Busy):
            await writer.record(indexes, by=OPERATOR)
        await service.restorations.take_over(by=OPERATOR)
        await writer.record(indexes, by=OPERATOR)

        assert set((await service.snapshots.present("gitquorum/access")).files) == needed


async def test_below_level_10_a_restore_lists_the_locks_that_it_leaves_out(tmp_path, capsys):
    async with team(tmp_path / "old") as t, terminal(t.site, capsys) as shell:
        await locks(t, "POST", body={"path": "logo.psd"})
        with (
            patch("node.cli.backup.source.Feature") as features,
            patch("node.cli.backup.restore.rebuild.restore_lock") as restore_lock,
        ):
            features.INCREMENTAL_BACKUPS.allowed_at.return_value = False
            await shell.run(f"backup {tmp_path / 'one'}")
            ran = await shell.run(f"restore {tmp_path / 'one'} --only {WEB} --as acme/copy")
        assert "acme/copy: lock on logo.psd (bob)" in ran.out + ran.err
        assert not restore_lock.called


@pytest.mark.long
async def test_a_backup_from_level_10_is_not_restored_below_that_level(tmp_path, capsys):
    async with team(tmp_path / "first") as t, terminal(t.site, capsys) as shell:
        await t.propose("topic")
        await shell.run(f"backup {tmp_path / 'one'}")

    command = f"restore {tmp_path / 'one'} --trust-names"
    async with site(tmp_path / "second") as here, terminal(here, capsys) as shell:
        levels = here.cluster.boxes[A].journal.levels
        with patch.object(levels, "current", INITIAL):
            for options in ("", f"--only {WEB}", "--accounts"):
                ran = await shell.run(f"{command} {options}", code=1)
                assert "gitquorum upgrade finalize" in ran.err
        assert WEB not in (await shell.run("repo list")).out
        assert "restored 1 repository" in (await shell.run(command)).out


@pytest.mark.parametrize("erased_at", [0, 5, 300, 4096])
@pytest.mark.parametrize("more", [1, 11, 16, 4095, 70_000])
def test_a_few_ranges_cover_all_versions(erased_at, more):
    register = SimpleNamespace(
        deleted_at_version=erased_at, position=SimpleNamespace(version=erased_at + more)
    )
    ranges, tail = former_history.ranges_of(register)
    assert [*chain(*ranges, tail)] == list(range(erased_at + 1, erased_at + more + 1))
    assert len(tail) < 16
    assert len(ranges) <= 31 + more // 4096
